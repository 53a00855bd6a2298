import { createClient } from "@connectrpc/connect";
import { useMutation, useTransport } from "@connectrpc/connect-query";
import { Alert, Checkbox, Stack, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { useAuth } from "../app/auth-context";
import { useCheckedChange, Warnings } from "../components/change-warnings";
import { ChangeForm } from "../components/ChangeForm";
import { GroupService, type GroupBinding } from "../gen/warifu/v1/groups_pb";
import { scopes } from "../keys/scopes";

interface DialogProps<Binding> {
  readonly binding: Binding;
  readonly close: () => void;
}

/** Binds a new group, or changes the scopes of `binding`. */
export function BindGroup({ binding, close }: DialogProps<GroupBinding | undefined>): ReactNode {
  const { tenant } = useAuth();
  const groups = createClient(GroupService, useTransport());
  const changeId = useChangeId();
  const [group, setGroup] = useState(binding?.group ?? "");
  const [selected, setSelected] = useState(binding?.scopes ?? ["read"]);
  const { warnings, form } = useCheckedChange(
    [group, selected],
    (reason, dryRun) => {
      const change = changeMetadata(reason, binding?.version ?? 0n, changeId([reason, group, selected]), dryRun);
      return groups.putGroupBinding({ tenant, group: group.trim(), scopes: selected, change });
    },
    close,
  );
  return (
    <ChangeForm
      title={binding === undefined ? "Bind a group" : "Change a group’s scopes"}
      ready={group.trim() !== "" && selected.length > 0}
      close={close}
      {...form}
    >
      <TextInput
        label="Group"
        description="The name or ID that your identity provider reports. Case matters. For one person, enter email:ADDRESS."
        required
        readOnly={binding !== undefined}
        value={group}
        onChange={(event) => setGroup(event.currentTarget.value)}
      />
      <Checkbox.Group label="Scopes" description="Signing in requires read or admin:tenant." value={selected} onChange={setSelected}>
        <Stack gap="xs" mt="xs">
          {scopes.map((s) => !s.platform && <Checkbox key={s.scope} value={s.scope} label={`${s.scope}: ${s.description}`} />)}
        </Stack>
      </Checkbox.Group>
      <Warnings warnings={warnings} />
    </ChangeForm>
  );
}

export function UnbindGroup({ binding, close }: DialogProps<GroupBinding>): ReactNode {
  const { tenant } = useAuth();
  const unbind = useMutation(GroupService.method.deleteGroupBinding, { onSuccess: close });
  const changeId = useChangeId();
  const [typed, setTyped] = useState("");
  const submit = (reason: string): void =>
    unbind.mutate({ tenant, group: binding.group, change: changeMetadata(reason, binding.version, changeId(reason)) });
  return (
    <ChangeForm
      title={`Unbind ${binding.group}`}
      button="Unbind"
      color="red"
      error={unbind.error}
      busy={unbind.isPending}
      ready={typed === binding.group}
      submit={submit}
      close={close}
    >
      <Alert color="red">The group’s members lose this access within 5 s. Only a platform admin can bind the group again.</Alert>
      <TextInput label="Type the group to confirm" required value={typed} onChange={(event) => setTyped(event.currentTarget.value)} />
    </ChangeForm>
  );
}

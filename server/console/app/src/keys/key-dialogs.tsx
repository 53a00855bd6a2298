import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { useMutation } from "@connectrpc/connect-query";
import { Alert, Checkbox, Select, Stack, Text, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { ChangeForm } from "../components/ChangeForm";
import { showSecret } from "../components/SecretDialog";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type Key } from "../gen/warifu/v1/admin_pb";
import { scopes } from "./scopes";

function showKey({ key, secret }: { readonly key?: Key | undefined; readonly secret: string }, advice = ""): void {
  showSecret({ title: "New API key", advice, text: secret, fileName: `${key?.id ?? "warifu"}.key` });
}

const expiryOptions = [
  { value: "", label: "Never" },
  { value: "30", label: "In 30 days" },
  { value: "90", label: "In 90 days" },
  { value: "365", label: "In a year" },
];

export function CreateKey({ close }: { readonly close: () => void }): ReactNode {
  const { tenant, session } = useAuth();
  const create = useMutation(TenantAdminService.method.createKey, {
    onSuccess: (created) => {
      showKey(created);
      close();
    },
  });
  const changeId = useChangeId();
  const isPlatformKey = session.platform && tenant === "";
  const [allTenants, setAllTenants] = useState(false);
  const [selected, setSelected] = useState<string[]>(isPlatformKey ? [] : ["claim"]);
  const [prefix, setPrefix] = useState("");
  const [note, setNote] = useState("");
  const [days, setDays] = useState("");
  const submit = (reason: string): void =>
    create.mutate({
      tenant,
      allTenants,
      scopes: selected,
      consumerPrefix: prefix,
      note,
      change: changeMetadata(reason, 0n, changeId([reason, selected, prefix, note, days])),
      ...(days === "" ? {} : { expiresAt: timestampFromMs(Date.now() + Number(days) * 86_400_000) }),
    });
  return (
    <ChangeForm
      title="Create an API key"
      button="Create"
      error={create.error}
      busy={create.isPending}
      ready={selected.length > 0 && allTenants === isPlatformKey}
      submit={submit}
      close={close}
    >
      {isPlatformKey && (
        <Checkbox
          label="Create a key for all tenants"
          description="Its scopes apply in every tenant. For one tenant’s key, cancel and select that tenant first."
          checked={allTenants}
          onChange={(event) => setAllTenants(event.currentTarget.checked)}
        />
      )}
      <Checkbox.Group label="Scopes" value={selected} onChange={setSelected}>
        <Stack gap="xs" mt="xs">
          {scopes
            .filter((s) => (isPlatformKey ? s.scope !== "claim" : !s.platform))
            .map((s) => (
              <Checkbox key={s.scope} value={s.scope} label={`${s.scope}: ${s.description}`} />
            ))}
        </Stack>
      </Checkbox.Group>
      {!isPlatformKey && (
        <TextInput
          label="Consumer prefix"
          description="Limits the key to consumers with this prefix. Leave empty for all."
          value={prefix}
          maxLength={128}
          onChange={(event) => setPrefix(event.currentTarget.value)}
        />
      )}
      <TextInput
        label="Note"
        description="Shown as the key’s name in event histories and the audit log."
        value={note}
        maxLength={200}
        onChange={(event) => setNote(event.currentTarget.value)}
      />
      <Select label="Expires" data={expiryOptions} value={days} allowDeselect={false} onChange={(d) => setDays(d ?? "")} />
    </ChangeForm>
  );
}

const overlaps = [
  { value: "0", label: "expires immediately" },
  { value: "3600", label: "expires in an hour" },
  { value: "86400", label: "expires in a day" },
  { value: "604800", label: "expires in a week" },
  { value: "2592000", label: "expires in 30 days" },
];

export function RotateKey({ apiKey: key, close }: { readonly apiKey: Key; readonly close: () => void }): ReactNode {
  const { tenant, session } = useAuth();
  const changeId = useChangeId();
  const [overlap, setOverlap] = useState("86400");
  const overlapLabel = overlaps.find((o) => o.value === overlap)?.label ?? "";
  const rotate = useMutation(TenantAdminService.method.rotateKey, {
    onSuccess: (created) => {
      showKey(created, `The old key ${overlapLabel}.`);
      close();
    },
  });
  const submit = (reason: string): void =>
    rotate.mutate({
      tenant,
      id: key.id,
      overlap: { seconds: BigInt(overlap) },
      change: changeMetadata(reason, key.version, changeId([reason, overlap])),
    });
  return (
    <ChangeForm
      title={`Rotate ${key.id}`}
      button="Rotate"
      error={rotate.error}
      busy={rotate.isPending}
      ready
      submit={submit}
      close={close}
    >
      <Text size="sm">
        This creates a key with the same permissions and the same lifetime, starting now. Deploy it before the old key expires.
        {key.id === session.keyId && session.person === "" && " You are signed in with the old key, and will need the new one."}
      </Text>
      <Select
        label="The old key"
        data={overlaps}
        value={overlap}
        allowDeselect={false}
        onChange={(o) => setOverlap(o ?? overlap)}
      />
    </ChangeForm>
  );
}

export function RevokeKey({ apiKey: key, close }: { readonly apiKey: Key; readonly close: () => void }): ReactNode {
  const { tenant, session } = useAuth();
  const revoke = useMutation(TenantAdminService.method.revokeKey, { onSuccess: close });
  const changeId = useChangeId();
  const [typed, setTyped] = useState("");
  const submit = (reason: string): void =>
    revoke.mutate({ tenant, id: key.id, change: changeMetadata(reason, key.version, changeId(reason)) });
  return (
    <ChangeForm
      title={`Revoke ${key.id}`}
      button="Revoke"
      color="red"
      error={revoke.error}
      busy={revoke.isPending}
      ready={typed === key.id}
      submit={submit}
      close={close}
    >
      <Alert color="red">
        The key stops working on every server within 5 s. This cannot be undone.{" "}
        {key.id === session.keyId && "You are signed in with this key."}
      </Alert>
      <TextInput
        label="Type the key ID to confirm"
        required
        value={typed}
        onChange={(event) => setTyped(event.currentTarget.value)}
      />
    </ChangeForm>
  );
}

import { useInfiniteQuery, useMutation } from "@connectrpc/connect-query";
import { Alert, Button, Group, Switch, Table, Text, TextInput } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { change, useChangeId } from "../app/change";
import { ChangeForm } from "../app/ChangeForm";
import { DataTable } from "../app/DataTable";
import { Listed, Page } from "../app/Page";
import { Ago, Prose } from "../app/Shown";
import { listRow } from "../app/shortcuts";
import { useLiveList } from "../app/settings";
import { PlatformAdminService, TenantState, type Tenant } from "../gen/warifu/v1/platform_pb";
import { TenantBadge } from "./TenantBadge";

type Deed = "suspend" | "resume" | "delete";
type Open = { readonly kind: "create" } | { readonly kind: Deed; readonly tenant: Tenant } | null;

export function TenantsView(): ReactNode {
  const [open, setOpen] = useState<Open>(null);
  const asked = useInfiniteQuery(
    PlatformAdminService.method.listTenants,
    { pageSize: 200, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useLiveList() },
  );
  const tenants = asked.data?.pages.flatMap((page) => page.tenants) ?? [];
  const close = (): void => {
    setOpen(null);
    void asked.refetch();
  };
  return (
    <Page
      title="Tenants"
      intro="The teams that share this installation. Each has separate keys, claims and quotas."
      beside={
        <Button leftSection={<Plus size={16} aria-hidden />} onClick={() => setOpen({ kind: "create" })}>
          Create tenant
        </Button>
      }
    >
      <Listed asked={asked} count={tenants.length} empty="No tenants yet">
        <DataTable label="Tenants" columns={["Tenant", "Status", "Consumers", "Created"]} actions>
          {tenants.map((t) => (
            <Row key={String(t.id)} tenant={t} now={asked.dataUpdatedAt} onDeed={(kind) => setOpen({ kind, tenant: t })} />
          ))}
        </DataTable>
      </Listed>
      {open?.kind === "create" && <Create close={close} />}
      {open !== null && open.kind !== "create" && <Decide deed={open.kind} tenant={open.tenant} close={close} />}
    </Page>
  );
}

function Row({
  tenant: t,
  now,
  onDeed,
}: {
  readonly tenant: Tenant;
  readonly now: number;
  readonly onDeed: (deed: Deed) => void;
}): ReactNode {
  return (
    <Table.Tr {...listRow}>
      <Table.Td style={{ overflowWrap: "anywhere" }}>
        {t.state === TenantState.DELETED ? (
          t.name
        ) : (
          <Link to="/overview" search={{ tenant: t.name }}>
            {t.name}
          </Link>
        )}
        {t.note !== "" && (
          <Text size="xs" c="dimmed">
            <Prose text={t.note} />
          </Text>
        )}
      </Table.Td>
      <Table.Td data-label="Status">
        <TenantBadge state={t.state} />
      </Table.Td>
      <Table.Td data-label="Consumers">{t.strictConsumers ? "Declared only" : "Any"}</Table.Td>
      <Table.Td data-label="Created">
        <Ago at={t.createdAt} now={now} />
      </Table.Td>
      <Table.Td>
        <Group gap="xs" wrap="nowrap" justify="flex-end">
          {t.state === TenantState.ACTIVE && (
            <Button size="xs" variant="default" onClick={() => onDeed("suspend")}>
              Suspend…
            </Button>
          )}
          {t.state === TenantState.SUSPENDED && (
            <Button size="xs" variant="default" onClick={() => onDeed("resume")}>
              Resume…
            </Button>
          )}
          {(t.state === TenantState.ACTIVE || t.state === TenantState.SUSPENDED) && (
            <Button size="xs" variant="light" color="red" onClick={() => onDeed("delete")}>
              Delete…
            </Button>
          )}
        </Group>
      </Table.Td>
    </Table.Tr>
  );
}

function Create({ close }: { readonly close: () => void }): ReactNode {
  const create = useMutation(PlatformAdminService.method.createTenant, { onSuccess: close });
  const id = useChangeId();
  const [name, setName] = useState("");
  const [note, setNote] = useState("");
  const [strict, setStrict] = useState(false);
  return (
    <ChangeForm
      title="Create tenant"
      button="Create"
      error={create.error}
      busy={create.isPending}
      ready={name !== ""}
      submit={(reason) =>
        create.mutate({ name, note, strictConsumers: strict, change: change(reason, 0n, id([reason, name, note, strict])) })
      }
      close={close}
    >
      <TextInput
        label="Name"
        required
        maxLength={128}
        data-autofocus
        value={name}
        onChange={(event) => setName(event.currentTarget.value)}
      />
      <TextInput label="Note" maxLength={500} value={note} onChange={(event) => setNote(event.currentTarget.value)} />
      <Switch
        label="Reject undeclared consumers"
        checked={strict}
        onChange={(event) => setStrict(event.currentTarget.checked)}
      />
    </ChangeForm>
  );
}

const meanings: Readonly<Record<Deed, string>> = {
  suspend: "New claims will be rejected. Granted attempts can still be completed, extended or released.",
  resume: "The tenant will be able to make claims again.",
  delete:
    "This rejects the tenant’s API keys and purges all its records. It cannot be undone, even by creating a tenant with the same name.",
};

function Decide({
  deed,
  tenant: t,
  close,
}: {
  readonly deed: Deed;
  readonly tenant: Tenant;
  readonly close: () => void;
}): ReactNode {
  const suspend = useMutation(PlatformAdminService.method.suspendTenant, { onSuccess: close });
  const resume = useMutation(PlatformAdminService.method.resumeTenant, { onSuccess: close });
  const remove = useMutation(PlatformAdminService.method.deleteTenant, { onSuccess: close });
  const id = useChangeId();
  const [typed, setTyped] = useState("");
  const title = `${deed.replace(/^./, (c) => c.toUpperCase())} ${t.name}`;
  const color = deed === "resume" ? {} : { color: "red" };
  const submit = (reason: string): void => {
    const about = { name: t.name, change: change(reason, t.version, id(reason)) };
    if (deed === "suspend") suspend.mutate(about);
    else if (deed === "resume") resume.mutate(about);
    else remove.mutate({ ...about, expectedId: t.id });
  };
  return (
    <ChangeForm
      title={title}
      button={title}
      {...color}
      error={suspend.error ?? resume.error ?? remove.error}
      busy={suspend.isPending || resume.isPending || remove.isPending}
      ready={deed !== "delete" || typed === t.name}
      submit={submit}
      close={close}
    >
      <Alert {...color}>{meanings[deed]}</Alert>
      {deed === "delete" && (
        <TextInput
          label="Type the tenant’s name to confirm"
          required
          value={typed}
          onChange={(event) => setTyped(event.currentTarget.value)}
        />
      )}
    </ChangeForm>
  );
}

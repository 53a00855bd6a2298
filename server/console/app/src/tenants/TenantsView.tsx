import { useInfiniteQuery, useMutation } from "@connectrpc/connect-query";
import { Alert, Button, Group, Switch, Table, Text, TextInput } from "@mantine/core";
import { getRouteApi, Link } from "@tanstack/react-router";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { ChangeForm } from "../components/ChangeForm";
import { DataTable } from "../components/DataTable";
import { PagedList, Page } from "../components/Page";
import { TimeAgo, EscapedText } from "../components/formatted-text";
import { listRow } from "../app/shortcuts";
import { useListAutoRefresh } from "../app/settings";
import { useAutoPaging } from "../app/useAutoPaging";
import { formatCount, plural } from "../format/numbers-and-bytes";
import { PlatformAdminService, TenantState, type Tenant } from "../gen/warifu/v1/platform_pb";
import { TenantBadge } from "./TenantBadge";
import { filterTenants, isFiltered, TenantFilter } from "./TenantFilter";

type TenantAction = "suspend" | "resume" | "delete";
type OpenDialog = { readonly kind: "create" } | { readonly kind: TenantAction; readonly tenant: Tenant } | null;

const route = getRouteApi("/tenants");
const rowsPerStep = 200;

export function TenantsView(): ReactNode {
  const filter = route.useSearch();
  const navigate = route.useNavigate();
  const [rowsMax, setRowsMax] = useState(rowsPerStep);
  const [open, setOpen] = useState<OpenDialog>(null);
  const query = useInfiniteQuery(
    PlatformAdminService.method.listTenants,
    { pageSize: 500, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  // The tenant picker in the header loads every page of the same query, so the filter costs no further calls.
  const loading = useAutoPaging(query, true);
  const all = query.data?.pages.flatMap((page) => page.tenants) ?? [];
  const tenants = filterTenants(all, filter);
  const close = (): void => {
    setOpen(null);
    void query.refetch();
  };
  return (
    <Page
      title="Tenants"
      intro="The teams that share this installation. Each has separate keys, claims and quotas."
      actions={
        <Button leftSection={<Plus size={16} aria-hidden />} onClick={() => setOpen({ kind: "create" })}>
          Create tenant
        </Button>
      }
    >
      <TenantFilter filter={filter} onFilter={(next) => void navigate({ search: (old) => ({ ...old, ...next }) })} />
      <Text size="sm" fw={500} aria-live="polite">
        {query.data !== undefined && `${isFiltered(filter) ? `${formatCount(tenants.length)} of ` : ""}${plural(all.length, "tenant")}`}
        {query.hasNextPage && (loading ? ", loading more…" : " loaded so far")}
      </Text>
      <PagedList query={query} count={tenants.length} empty={isFiltered(filter) ? "No matching tenants" : "No tenants yet"}>
        <DataTable label="Tenants" columns={["Tenant", "Status", "Consumers", "Created"]} actions>
          {tenants.slice(0, rowsMax).map((t) => (
            <Row key={String(t.id)} tenant={t} now={query.dataUpdatedAt} onAction={(kind) => setOpen({ kind, tenant: t })} />
          ))}
        </DataTable>
        {tenants.length > rowsMax && (
          <Button variant="default" onClick={() => setRowsMax(rowsMax + rowsPerStep)}>
            Show more
          </Button>
        )}
      </PagedList>
      {open?.kind === "create" && <Create close={close} />}
      {open !== null && open.kind !== "create" && <ActionDialog action={open.kind} tenant={open.tenant} close={close} />}
    </Page>
  );
}

function Row({
  tenant: t,
  now,
  onAction,
}: {
  readonly tenant: Tenant;
  readonly now: number;
  readonly onAction: (action: TenantAction) => void;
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
            <EscapedText text={t.note} />
          </Text>
        )}
      </Table.Td>
      <Table.Td data-label="Status">
        <TenantBadge state={t.state} />
      </Table.Td>
      <Table.Td data-label="Consumers">{t.strictConsumers ? "Declared only" : "Any"}</Table.Td>
      <Table.Td data-label="Created">
        <TimeAgo at={t.createdAt} now={now} />
      </Table.Td>
      <Table.Td>
        <Group gap="xs" wrap="nowrap" justify="flex-end">
          {t.state === TenantState.ACTIVE && (
            <Button size="xs" variant="default" onClick={() => onAction("suspend")}>
              Suspend…
            </Button>
          )}
          {t.state === TenantState.SUSPENDED && (
            <Button size="xs" variant="default" onClick={() => onAction("resume")}>
              Resume…
            </Button>
          )}
          {(t.state === TenantState.ACTIVE || t.state === TenantState.SUSPENDED) && (
            <Button size="xs" variant="light" color="red" onClick={() => onAction("delete")}>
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
  const changeId = useChangeId();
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
        create.mutate({
          name,
          note,
          strictConsumers: strict,
          change: changeMetadata(reason, 0n, changeId([reason, name, note, strict])),
        })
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
      <Switch label="Reject undeclared consumers" checked={strict} onChange={(event) => setStrict(event.currentTarget.checked)} />
    </ChangeForm>
  );
}

const descriptions: Readonly<Record<TenantAction, string>> = {
  suspend: "New claims will be rejected. Granted attempts can still be completed, extended or released.",
  resume: "The tenant will be able to make claims again.",
  delete:
    "This rejects the tenant’s API keys and purges all its records. It cannot be undone, even by creating a tenant with the same name.",
};

function ActionDialog({
  action,
  tenant: t,
  close,
}: {
  readonly action: TenantAction;
  readonly tenant: Tenant;
  readonly close: () => void;
}): ReactNode {
  const suspend = useMutation(PlatformAdminService.method.suspendTenant, { onSuccess: close });
  const resume = useMutation(PlatformAdminService.method.resumeTenant, { onSuccess: close });
  const remove = useMutation(PlatformAdminService.method.deleteTenant, { onSuccess: close });
  const changeId = useChangeId();
  const [typed, setTyped] = useState("");
  const title = `${action.replace(/^./, (c) => c.toUpperCase())} ${t.name}`;
  const color = action === "resume" ? {} : { color: "red" };
  const submit = (reason: string): void => {
    const request = { name: t.name, change: changeMetadata(reason, t.version, changeId(reason)) };
    if (action === "suspend") suspend.mutate(request);
    else if (action === "resume") resume.mutate(request);
    else remove.mutate({ ...request, expectedId: t.id });
  };
  return (
    <ChangeForm
      title={title}
      button={title}
      {...color}
      error={suspend.error ?? resume.error ?? remove.error}
      busy={suspend.isPending || resume.isPending || remove.isPending}
      ready={action !== "delete" || typed === t.name}
      submit={submit}
      close={close}
    >
      <Alert {...color}>{descriptions[action]}</Alert>
      {action === "delete" && (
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

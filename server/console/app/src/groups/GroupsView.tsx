import { useQuery } from "@connectrpc/connect-query";
import { Button, Group, Loader, Table } from "@mantine/core";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { useAuth } from "../app/auth-context";
import { useAutoRefresh } from "../app/settings";
import { listRow } from "../app/shortcuts";
import { DataTable } from "../components/DataTable";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedText } from "../components/formatted-text";
import { Empty, Page } from "../components/Page";
import { RequireTenant } from "../components/RequireTenant";
import { GroupService, type GroupBinding } from "../gen/warifu/v1/groups_pb";
import { BindGroup, UnbindGroup } from "./group-dialogs";

type OpenDialog =
  | { readonly kind: "bind"; readonly binding?: GroupBinding }
  | { readonly kind: "unbind"; readonly binding: GroupBinding }
  | null;

export function GroupsView(): ReactNode {
  return (
    <RequireTenant>
      <Bindings />
    </RequireTenant>
  );
}

function Bindings(): ReactNode {
  const { tenant, session } = useAuth();
  const [open, setOpen] = useState<OpenDialog>(null);
  const query = useQuery(GroupService.method.listGroupBindings, { tenant }, useAutoRefresh());
  const bindings = query.data?.bindings ?? [];
  const close = (): void => {
    setOpen(null);
    void query.refetch();
  };
  return (
    <Page
      title="Groups"
      intro="Single sign-on groups that can open this tenant. Only a platform admin can add a group."
      actions={
        hasScope(session, "admin:platform") && (
          <Button leftSection={<Plus size={16} />} onClick={() => setOpen({ kind: "bind" })}>
            Bind a group
          </Button>
        )
      }
    >
      {query.error !== null && <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />}
      {query.isPending && <Loader aria-label="Loading" />}
      {query.isSuccess && bindings.length === 0 && <Empty title="No groups are bound" />}
      {bindings.length > 0 && (
        <DataTable label="Groups" columns={["Group", "Scopes"]} actions>
          {bindings.map((binding) => (
            <Row key={binding.group} binding={binding} onOpen={setOpen} />
          ))}
        </DataTable>
      )}
      {open?.kind === "bind" && <BindGroup binding={open.binding} close={close} />}
      {open?.kind === "unbind" && <UnbindGroup binding={open.binding} close={close} />}
    </Page>
  );
}

function Row({ binding, onOpen }: { readonly binding: GroupBinding; readonly onOpen: (open: OpenDialog) => void }): ReactNode {
  return (
    <Table.Tr {...listRow}>
      <Table.Td style={{ overflowWrap: "anywhere" }}>
        <EscapedText text={binding.group} />
      </Table.Td>
      <Table.Td data-label="Scopes">{binding.scopes.join(", ")}</Table.Td>
      <Table.Td>
        <Group gap="xs" wrap="nowrap" justify="flex-end">
          <Button size="xs" variant="default" onClick={() => onOpen({ kind: "bind", binding })}>
            Change…
          </Button>
          <Button size="xs" variant="light" color="red" onClick={() => onOpen({ kind: "unbind", binding })}>
            Unbind…
          </Button>
        </Group>
      </Table.Td>
    </Table.Tr>
  );
}

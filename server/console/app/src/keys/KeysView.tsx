import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Badge, Button, Group, Table, Text } from "@mantine/core";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { DataTable } from "../components/DataTable";
import { PagedList, Page } from "../components/Page";
import { TimeAgo, KeyName } from "../components/formatted-text";
import { listRow } from "../app/shortcuts";
import { useListAutoRefresh, useSettings } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type Key } from "../gen/warifu/v1/admin_pb";
import { formatTimestamp, toMillis, formatRelative } from "../format/time";
import { CreateKey, RevokeKey, RotateKey } from "./key-dialogs";
import { keyState, type KeyState } from "./key-state";

const colors: Readonly<Record<KeyState, string>> = { valid: "green", expiring: "yellow", expired: "gray", revoked: "gray" };

type OpenDialog = { readonly kind: "create" } | { readonly kind: "rotate" | "revoke"; readonly key: Key } | null;

export function KeysView(): ReactNode {
  const { tenant, session } = useAuth();
  const [open, setOpen] = useState<OpenDialog>(null);
  const query = useInfiniteQuery(
    TenantAdminService.method.listKeys,
    { tenant, pageSize: 200, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  const keys = query.data?.pages.flatMap((page) => page.keys) ?? [];
  const now = toMillis(timestampNow());
  const close = (): void => {
    setOpen(null);
    void query.refetch();
  };
  return (
    <Page
      title="API keys"
      intro={
        session.platform && tenant === ""
          ? "Keys that apply in every tenant. Select a tenant to manage its keys."
          : "Keys that can access this tenant. A key’s secret is shown only once, when it is created."
      }
      actions={
        <Button leftSection={<Plus size={16} />} onClick={() => setOpen({ kind: "create" })}>
          Create key
        </Button>
      }
    >
      <PagedList query={query} count={keys.length} empty="No API keys yet">
        <DataTable label="API keys" columns={["Key", "Status", "Scopes", "Last used", "Expires"]} actions>
          {keys.map((key) => (
            <Row key={key.id} apiKey={key} now={now} isSessionKey={key.id === session.keyId} onOpen={setOpen} />
          ))}
        </DataTable>
      </PagedList>
      {open?.kind === "create" && <CreateKey key={tenant} close={close} />}
      {open?.kind === "rotate" && <RotateKey apiKey={open.key} close={close} />}
      {open?.kind === "revoke" && <RevokeKey apiKey={open.key} close={close} />}
    </Page>
  );
}

interface RowProps {
  readonly apiKey: Key;
  readonly now: number;
  readonly isSessionKey: boolean;
  readonly onOpen: (open: OpenDialog) => void;
}

function Row({ apiKey: key, now, isSessionKey, onOpen }: RowProps): ReactNode {
  const { zone } = useSettings();
  const state = keyState(key, now);
  const end = key.revokedAt ?? key.expiresAt;
  const usable = state === "valid" || state === "expiring";
  return (
    <Table.Tr {...listRow}>
      <Table.Td>
        <Group gap="xs" align="flex-start">
          <KeyName name={key.note} id={key.id} />
          {isSessionKey && <Badge variant="default">This session</Badge>}
        </Group>
      </Table.Td>
      <Table.Td data-label="Status">
        <Badge variant="light" color={colors[state]} tt="capitalize">
          {state}
        </Badge>
      </Table.Td>
      <Table.Td data-label="Scopes">
        <div>
          {key.scopes.join(", ")}
          {key.consumerPrefix !== "" && (
            <Text size="xs" c="dimmed">
              Consumer prefix: {key.consumerPrefix}
            </Text>
          )}
        </div>
      </Table.Td>
      <Table.Td data-label="Last used">{key.lastUsedAt === undefined ? "Never" : <TimeAgo at={key.lastUsedAt} now={now} />}</Table.Td>
      <Table.Td data-label="Expires" title={end && formatTimestamp(end, zone)} style={{ whiteSpace: "nowrap" }}>
        {end === undefined ? "Never" : formatRelative(end, now)}
      </Table.Td>
      <Table.Td>
        {usable && (
          <Group gap="xs" wrap="nowrap" justify="flex-end">
            <Button size="xs" variant="default" onClick={() => onOpen({ kind: "rotate", key })}>
              Rotate…
            </Button>
            <Button size="xs" variant="light" color="red" onClick={() => onOpen({ kind: "revoke", key })}>
              Revoke…
            </Button>
          </Group>
        )}
      </Table.Td>
    </Table.Tr>
  );
}

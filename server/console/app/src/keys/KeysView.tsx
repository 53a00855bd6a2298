import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Badge, Button, Group, Table, Text } from "@mantine/core";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { DataTable } from "../app/DataTable";
import { Listed, Page } from "../app/Page";
import { Ago, Named } from "../app/Shown";
import { listRow } from "../app/shortcuts";
import { useLiveList, useSettings } from "../app/settings";
import { useWho } from "../app/who";
import { TenantAdminService, type Key } from "../gen/warifu/v1/admin_pb";
import { instant, millis, relative } from "../words/time";
import { CreateKey, RevokeKey, RotateKey } from "./forms";
import { keyState, type KeyState } from "./state";

const colors: Readonly<Record<KeyState, string>> = { valid: "green", expiring: "yellow", expired: "gray", revoked: "gray" };

/** What is open: a form about a key, or none. */
type Open = { readonly kind: "create" } | { readonly kind: "rotate" | "revoke"; readonly key: Key } | null;

export function KeysView(): ReactNode {
  const { tenant, session } = useWho();
  const [open, setOpen] = useState<Open>(null);
  const asked = useInfiniteQuery(
    TenantAdminService.method.listKeys,
    { tenant, pageSize: 200, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useLiveList() },
  );
  const keys = asked.data?.pages.flatMap((page) => page.keys) ?? [];
  const now = millis(timestampNow());
  const close = (): void => {
    setOpen(null);
    void asked.refetch();
  };
  return (
    <Page
      title="API keys"
      intro={
        session.platform && tenant === ""
          ? "Platform admin keys. Select a tenant to manage its keys."
          : "Keys that can access this tenant. A key’s secret is shown only once, when it is created."
      }
      beside={
        <Button leftSection={<Plus size={16} />} onClick={() => setOpen({ kind: "create" })}>
          Create key
        </Button>
      }
    >
      <Listed asked={asked} count={keys.length} empty="No API keys yet">
        <DataTable label="API keys" columns={["Key", "Status", "Scopes", "Last used", "Expires"]} actions>
          {keys.map((key) => (
            <Row key={key.id} of={key} now={now} own={key.id === session.keyId} onOpen={setOpen} />
          ))}
        </DataTable>
      </Listed>
      {open?.kind === "create" && <CreateKey close={close} />}
      {open?.kind === "rotate" && <RotateKey of={open.key} close={close} />}
      {open?.kind === "revoke" && <RevokeKey of={open.key} close={close} />}
    </Page>
  );
}

interface RowProps {
  readonly of: Key;
  readonly now: number;
  /** The key that this session is of. */
  readonly own: boolean;
  readonly onOpen: (open: Open) => void;
}

function Row({ of: key, now, own, onOpen }: RowProps): ReactNode {
  const { zone } = useSettings();
  const state = keyState(key, now);
  const end = key.revokedAt ?? key.expiresAt;
  const works = state === "valid" || state === "expiring";
  return (
    <Table.Tr {...listRow}>
      <Table.Td>
        <Group gap="xs" align="flex-start">
          <Named name={key.note} id={key.id} />
          {own && <Badge variant="default">This session</Badge>}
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
      <Table.Td data-label="Last used">{key.lastUsedAt === undefined ? "Never" : <Ago at={key.lastUsedAt} now={now} />}</Table.Td>
      <Table.Td data-label="Expires" title={end && instant(end, zone)} style={{ whiteSpace: "nowrap" }}>
        {end === undefined ? "Never" : relative(end, now)}
      </Table.Td>
      <Table.Td>
        {works && (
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

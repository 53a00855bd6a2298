import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Anchor, Badge, Button, Group, Table, Text } from "@mantine/core";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { DataTable } from "../components/DataTable";
import { PagedList, Page } from "../components/Page";
import { TimeAgo, EscapedText } from "../components/formatted-text";
import { listRow } from "../app/shortcuts";
import { useListAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type Consumer } from "../gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { formatDuration, toMillis } from "../format/time";
import { ConsumerDrawer } from "./ConsumerDrawer";
import { DeclareConsumer } from "./DeclareConsumer";

interface ConsumersViewProps {
  /** The name of the consumer shown in the drawer. Empty if the drawer is closed. */
  readonly open: string;
  readonly onOpen: (name: string) => void;
}

export function ConsumersView({ open, onOpen }: ConsumersViewProps): ReactNode {
  const { tenant } = useAuth();
  const [declaring, setDeclaring] = useState(false);
  const query = useInfiniteQuery(
    TenantAdminService.method.listConsumers,
    { tenant, pageSize: 200, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
  const consumers = query.data?.pages.flatMap((page) => page.consumers) ?? [];
  const now = toMillis(timestampNow());
  return (
    <Page
      title="Consumers"
      intro="A consumer’s policy sets how long claims are retained, and what happens when a lease expires or Warifu is unavailable."
      actions={
        <Button leftSection={<Plus size={16} />} onClick={() => setDeclaring(true)}>
          Declare a consumer
        </Button>
      }
    >
      <PagedList
        query={query}
        count={consumers.length}
        empty="No declared consumers. Undeclared consumers use the default policy, unless the tenant is strict."
      >
        <DataTable
          label="Consumers"
          columns={["Consumer", "Redelivery window", "Retention", "On lease expiry", "On outage", "Updated"]}
        >
          {consumers.map((c) => (
            <Row key={c.name} consumer={c} now={now} onOpen={() => onOpen(c.name)} />
          ))}
        </DataTable>
      </PagedList>
      <ConsumerDrawer
        name={open}
        onClose={() => {
          onOpen("");
          void query.refetch();
        }}
      />
      {declaring && (
        <DeclareConsumer
          close={() => setDeclaring(false)}
          onDeclared={(name) => {
            setDeclaring(false);
            void query.refetch();
            onOpen(name);
          }}
        />
      )}
    </Page>
  );
}

function Row({
  consumer: c,
  now,
  onOpen,
}: {
  readonly consumer: Consumer;
  readonly now: number;
  readonly onOpen: () => void;
}): ReactNode {
  const p = c.policy;
  return (
    <Table.Tr {...listRow}>
      <Table.Td>
        <Group gap="xs">
          <Anchor component="button" size="sm" fw={600} ta="left" style={{ overflowWrap: "anywhere" }} onClick={onOpen}>
            {c.name}
          </Anchor>
          {c.labels.map((label) => (
            <Badge key={label} variant="default" size="sm">
              {label}
            </Badge>
          ))}
        </Group>
        {c.aliases.length > 0 && (
          <Text size="xs" c="dimmed" style={{ overflowWrap: "anywhere" }}>
            Also named {c.aliases.join(", ")}
          </Text>
        )}
        {c.note !== "" && (
          <Text size="xs" c="dimmed">
            <EscapedText text={c.note} />
          </Text>
        )}
      </Table.Td>
      <Table.Td data-label="Redelivery window">
        {p?.redeliveryWindow === undefined ? "1 d" : formatDuration(p.redeliveryWindow)}
      </Table.Td>
      <Table.Td data-label="Retention">{p?.retention === undefined ? "2 × window" : formatDuration(p.retention)}</Table.Td>
      <Table.Td data-label="On lease expiry">{p?.onLeaseLoss === OnLeaseLoss.HOLD ? "HOLD" : "REGRANT"}</Table.Td>
      <Table.Td data-label="On outage">{p?.onUnavailable === OnUnavailable.FAIL_OPEN ? "FAIL_OPEN" : "FAIL_CLOSED"}</Table.Td>
      <Table.Td data-label="Updated">
        <TimeAgo at={c.updatedAt} now={now} />
      </Table.Td>
    </Table.Tr>
  );
}

import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Anchor, Badge, Button, Group, Table, Text } from "@mantine/core";
import { Plus } from "lucide-react";
import { useState, type ReactNode } from "react";
import { DataTable } from "../app/DataTable";
import { Listed, Page } from "../app/Page";
import { Ago, Prose } from "../app/Shown";
import { listRow } from "../app/shortcuts";
import { useLiveList } from "../app/settings";
import { useWho } from "../app/who";
import { TenantAdminService, type Consumer } from "../gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { duration, millis } from "../words/time";
import { ConsumerDrawer } from "./ConsumerDrawer";
import { DeclareConsumer } from "./DeclareConsumer";

interface ConsumersViewProps {
  /** The name of the consumer that is open; "" for none. */
  readonly open: string;
  readonly onOpen: (name: string) => void;
}

export function ConsumersView({ open, onOpen }: ConsumersViewProps): ReactNode {
  const { tenant } = useWho();
  const [declaring, setDeclaring] = useState(false);
  const asked = useInfiniteQuery(
    TenantAdminService.method.listConsumers,
    { tenant, pageSize: 200, pageToken: "" },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useLiveList() },
  );
  const consumers = asked.data?.pages.flatMap((page) => page.consumers) ?? [];
  const now = millis(timestampNow());
  return (
    <Page
      title="Consumers"
      intro="A consumer’s policy sets how long claims are retained, and what happens when a lease expires or Warifu is unavailable."
      beside={
        <Button leftSection={<Plus size={16} />} onClick={() => setDeclaring(true)}>
          Declare a consumer
        </Button>
      }
    >
      <Listed
        asked={asked}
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
      </Listed>
      <ConsumerDrawer
        name={open}
        onClose={() => {
          onOpen("");
          void asked.refetch();
        }}
      />
      {declaring && (
        <DeclareConsumer
          close={() => setDeclaring(false)}
          declared={(name) => {
            setDeclaring(false);
            void asked.refetch();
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
        {c.note !== "" && (
          <Text size="xs" c="dimmed">
            <Prose text={c.note} />
          </Text>
        )}
      </Table.Td>
      <Table.Td data-label="Redelivery window">
        {p?.redeliveryWindow === undefined ? "1 d" : duration(p.redeliveryWindow)}
      </Table.Td>
      <Table.Td data-label="Retention">{p?.retention === undefined ? "2 × window" : duration(p.retention)}</Table.Td>
      <Table.Td data-label="On lease expiry">{p?.onLeaseLoss === OnLeaseLoss.HOLD ? "HOLD" : "REGRANT"}</Table.Td>
      <Table.Td data-label="On outage">{p?.onUnavailable === OnUnavailable.FAIL_OPEN ? "FAIL_OPEN" : "FAIL_CLOSED"}</Table.Td>
      <Table.Td data-label="Updated">
        <Ago at={c.updatedAt} now={now} />
      </Table.Td>
    </Table.Tr>
  );
}

import { create } from "@bufbuild/protobuf";
import { useQuery } from "@connectrpc/connect-query";
import { Alert, Badge, Code, Drawer, Group, List, Loader, Stack, Tabs, Table, Text, Title } from "@mantine/core";
import { type ReactNode } from "react";
import { ProblemNote } from "../app/ProblemNote";
import { At, Foreign, Prose } from "../app/Shown";
import { useLive } from "../app/settings";
import { useNow } from "../app/useNow";
import { useWho } from "../app/who";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, ClaimService, State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { DroppedNotice, History } from "../history/History";
import { useHistories } from "../history/load";
import { lossLabel, stateColor, stateLabel, takeoverLabel } from "../words/claim";
import { Act } from "./Act";
import { LookedAfter } from "./Assigned";
import { CopyAs } from "./CopyAs";
import { explain } from "./explain";
import { Result } from "./Result";

/** Which claim is looked at. */
export interface Which {
  readonly consumer: string;
  readonly eventId: string;
}

const absent = create(ClaimRecordSchema, { state: State.ABSENT });

/** A claim as it is now; undefined before an answer. Keys of the platform see no results, so they ask for a list of one. */
function useRecord(which: Which): { record: ClaimRecord | undefined; error: unknown; refetch: () => void } {
  const { session, tenant } = useWho();
  const live = useLive();
  const own = useQuery(
    ClaimService.method.lookup,
    { consumer: which.consumer, eventId: which.eventId },
    { ...live, enabled: !session.platform },
  );
  const other = useQuery(
    ClaimAdminService.method.listClaims,
    { tenant, consumer: which.consumer, eventIdPrefix: which.eventId, pageSize: 1 },
    { ...live, enabled: session.platform },
  );
  const asked = session.platform ? other : own;
  const first = other.data?.claims[0];
  const found = session.platform ? (first?.eventId === which.eventId ? first : undefined) : own.data?.record;
  return {
    record: asked.data === undefined ? undefined : (found ?? absent),
    error: asked.error,
    refetch: () => void asked.refetch(),
  };
}

interface ClaimDrawerProps {
  readonly which: Which | null;
  readonly onClose: () => void;
  /** Shown beside the heading of the history. */
  readonly children?: ReactNode;
}

export function ClaimDrawer({ which, onClose, children }: ClaimDrawerProps): ReactNode {
  return (
    <Drawer
      opened={which !== null}
      onClose={onClose}
      position="right"
      size="xl"
      title={
        <Text span fw={600} size="lg">
          {which !== null && <Foreign text={which.eventId} />}
        </Text>
      }
    >
      {which !== null && (
        <Claim key={`${which.consumer}\n${which.eventId}`} which={which}>
          {children}
        </Claim>
      )}
    </Drawer>
  );
}

function Claim({ which, children }: { readonly which: Which; readonly children: ReactNode }): ReactNode {
  const { record, error, refetch } = useRecord(which);
  const found = useHistories(which.eventId, which.consumer);
  const now = useNow();
  const reload = (): void => {
    refetch();
    void found.refetch();
  };
  const problem = error !== null && <ProblemNote error={error} again={reload} />;
  if (record === undefined) return problem === false ? <Loader aria-label="Loading" /> : problem;
  const stored = record.state !== State.ABSENT;
  const history = found.data?.histories[0];
  // An open form stays mounted when a refresh fails or the record disappears.
  return (
    <Stack>
      {problem}
      <Group gap="xs">
        <Text fw={500} style={{ overflowWrap: "anywhere" }}>
          <Prose text={which.consumer} />
        </Text>
        <Badge color={stateColor(record.state)} variant="light" mr="auto">
          {stateLabel(record.state)}
        </Badge>
        <Act record={record} done={reload} />
      </Group>
      <Why record={record} now={now} />
      <LookedAfter record={record} now={now} />
      <Group justify="space-between" fz="sm" mt="xs">
        <Title order={3} size="h5">
          History
        </Title>
        {children}
      </Group>
      {found.error !== null && error === null && <ProblemNote error={found.error} again={reload} />}
      {found.isPending && <Loader size="sm" aria-label="Loading" />}
      <DroppedNotice until={found.data?.droppedUntil} />
      {history !== undefined && <History of={history} now={now} />}
      {found.data?.histories.length === 0 && (
        <Text size="sm" c="dimmed">
          No history is stored for this event and consumer.
        </Text>
      )}
      {stored && <Details record={record} now={now} />}
    </Stack>
  );
}

/** A record does not say whether it came out of a backup. */
const afterRestore = "After a restore from a backup, it may be rejected as RESTORED or TOO_OLD instead.";

function Details({ record, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
  return (
    <Tabs defaultValue="result" keepMounted={false} mt="xs">
      <Tabs.List>
        <Tabs.Tab value="result">Result</Tabs.Tab>
        <Tabs.Tab value="fields">Fields</Tabs.Tab>
        <Tabs.Tab value="copy">Copy as</Tabs.Tab>
      </Tabs.List>
      <Tabs.Panel value="result" pt="md">
        <Result record={record} />
      </Tabs.Panel>
      <Tabs.Panel value="fields" pt="md">
        <Fields record={record} now={now} />
      </Tabs.Panel>
      <Tabs.Panel value="copy" pt="md">
        <CopyAs consumer={record.consumer} eventId={record.eventId} />
      </Tabs.Panel>
    </Tabs>
  );
}

function Why({ record, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
  const { decision, sentences, advice } = explain(record, now);
  return (
    <Alert color={advice.length > 0 ? "red" : "blue"} title={`The next claim returns ${decision}`} role="note">
      <Text size="sm">
        {sentences.join(" ")} {decision === "GRANTED" && afterRestore}
      </Text>
      {advice.length > 0 && (
        <List size="sm" mt="xs" type="ordered">
          {advice.map((a) => (
            <List.Item key={a}>{a}</List.Item>
          ))}
        </List>
      )}
    </Alert>
  );
}

function Fields({ record: r, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
  const rows: readonly (readonly [string, ReactNode])[] = [
    ["Consumer", r.consumer],
    ["Event ID", <Foreign key="id" text={r.eventId} />],
    ["State", stateLabel(r.state)],
    ["Attempt", `${r.attempt}: ${takeoverLabel(r.takeover)}`],
    ["Attempt ID", <Code key="attempt">{r.attemptId === "" ? "–" : r.attemptId}</Code>],
    ["Fencing token", <Code key="fence">{String(r.fence)}</Code>],
    ["Digest schemes", r.digestSchemes.join(", ") || "none"],
    ["On lease expiry", lossLabel(r.onLeaseLoss)],
    ["Event time", <At key="event" at={r.eventTime} now={now} />],
    ["First claimed", <At key="claimed" at={r.claimedAt} now={now} />],
    ["Last granted", <At key="granted" at={r.grantedAt} now={now} />],
    ["Lease expires", <At key="lease" at={r.leaseUntil} now={now} />],
    ["Record expires", <At key="expires" at={r.expiresAt} now={now} />],
  ];
  return (
    <Table variant="vertical" withRowBorders={false}>
      <Table.Tbody>
        {rows.map(([name, value]) => (
          <Table.Tr key={name}>
            <Table.Th w="30%">{name}</Table.Th>
            <Table.Td>{value}</Table.Td>
          </Table.Tr>
        ))}
      </Table.Tbody>
    </Table>
  );
}

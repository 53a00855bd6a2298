import { create } from "@bufbuild/protobuf";
import { useQuery } from "@connectrpc/connect-query";
import { Alert, Badge, Code, Drawer, Group, List, Loader, Stack, Tabs, Table, Text, Title } from "@mantine/core";
import { type ReactNode } from "react";
import { ErrorAlert } from "../components/ErrorAlert";
import { DateTime, EscapedCode, EscapedText } from "../components/formatted-text";
import { useAutoRefresh } from "../app/settings";
import { useNow } from "../app/useNow";
import { useAuth } from "../app/auth-context";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { ClaimRecordSchema, ClaimService, State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { ClaimDescription, DroppedNotice, History } from "../history/History";
import { useHistories } from "../history/useHistories";
import { leaseLossLabel, stateBadge, stateLabel, takeoverLabel } from "../format/claim";
import { ClaimActions } from "./ClaimActions";
import { ClaimAssignee } from "./assignments";
import { CopyAs } from "./CopyAs";
import { explain } from "./predict-decision";
import { nextRun } from "./progress";
import { ClaimResult } from "./ClaimResult";
import { ClaimSteps } from "./ClaimSteps";

export interface ClaimId {
  readonly consumer: string;
  readonly eventId: string;
}

const absent = create(ClaimRecordSchema, { state: State.ABSENT });

/**
 * Loads a claim's record, which is undefined until the first response. Platform admin keys may not read results, so
 * they call ListClaims instead of Lookup.
 */
function useRecord(claimId: ClaimId): { record: ClaimRecord | undefined; error: unknown; refetch: () => void } {
  const { session, tenant } = useAuth();
  const refresh = useAutoRefresh();
  const lookupQuery = useQuery(
    ClaimService.method.lookup,
    { consumer: claimId.consumer, eventId: claimId.eventId },
    { ...refresh, enabled: !session.platform },
  );
  const listQuery = useQuery(
    ClaimAdminService.method.listClaims,
    { tenant, consumer: claimId.consumer, eventIdPrefix: claimId.eventId, pageSize: 1 },
    { ...refresh, enabled: session.platform },
  );
  const query = session.platform ? listQuery : lookupQuery;
  const first = listQuery.data?.claims[0];
  const found = session.platform ? (first?.eventId === claimId.eventId ? first : undefined) : lookupQuery.data?.record;
  return {
    record: query.data === undefined ? undefined : (found ?? absent),
    error: query.error,
    refetch: () => void query.refetch(),
  };
}

interface ClaimDrawerProps {
  readonly claimId: ClaimId | null;
  readonly onClose: () => void;
  /** Called after a successful action, with the record as it was before. */
  readonly onChanged?: ((record: ClaimRecord) => void) | undefined;
  /** Shown beside the heading of the history. */
  readonly children?: ReactNode;
}

export function ClaimDrawer({ claimId, onClose, onChanged, children }: ClaimDrawerProps): ReactNode {
  return (
    <Drawer
      opened={claimId !== null}
      onClose={onClose}
      position="right"
      size="xl"
      title={
        <Text span fw={600} size="lg">
          {claimId !== null && <EscapedCode text={claimId.eventId} />}
        </Text>
      }
    >
      {claimId !== null && (
        <Claim key={`${claimId.consumer}\n${claimId.eventId}`} claimId={claimId} onChanged={onChanged}>
          {children}
        </Claim>
      )}
    </Drawer>
  );
}

interface ClaimProps extends Pick<ClaimDrawerProps, "onChanged" | "children"> {
  readonly claimId: ClaimId;
}

function Claim({ claimId, onChanged, children }: ClaimProps): ReactNode {
  const { record, error, refetch } = useRecord(claimId);
  const historyQuery = useHistories(claimId.eventId, claimId.consumer);
  const now = useNow();
  const reload = (): void => {
    refetch();
    void historyQuery.refetch();
  };
  const errorAlert = error !== null && <ErrorAlert error={error} onRetry={reload} />;
  if (record === undefined) return errorAlert === false ? <Loader aria-label="Loading" /> : errorAlert;
  const stored = record.state !== State.ABSENT;
  const history = historyQuery.data?.histories[0];
  // Render ClaimActions even if a refresh failed or the record is gone, so that an open dialog keeps its input.
  return (
    <Stack>
      {errorAlert}
      <Group gap="xs">
        <Text fw={500} style={{ overflowWrap: "anywhere" }}>
          <EscapedText text={claimId.consumer} />
        </Text>
        <Badge color={stateBadge(record).color} variant="light" mr="auto">
          {stateBadge(record).label}
        </Badge>
        <ClaimActions record={record} done={onChanged} />
      </Group>
      <ClaimDescription record={record} />
      <NextDecision record={record} now={now} />
      <ClaimSteps record={record} now={now} />
      <ClaimAssignee record={record} now={now} />
      <Group justify="space-between" fz="sm" mt="xs">
        <Title order={3} size="h5">
          History
        </Title>
        {children}
      </Group>
      {historyQuery.error !== null && error === null && <ErrorAlert error={historyQuery.error} onRetry={reload} />}
      {historyQuery.isPending && <Loader size="sm" aria-label="Loading" />}
      <DroppedNotice until={historyQuery.data?.droppedUntil} />
      {history !== undefined && <History history={history} now={now} />}
      {historyQuery.data?.histories.length === 0 && (
        <Text size="sm" c="dimmed">
          No history is stored for this event and consumer.
        </Text>
      )}
      {stored && <Details record={record} now={now} />}
    </Stack>
  );
}

/**
 * Shown with the prediction that the next claim is GRANTED. The prediction uses only the event's record, so it cannot
 * take a restore of the store into account.
 */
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
        <ClaimResult record={record} />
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

function NextDecision({ record, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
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
    ["Event ID", <EscapedCode key="id" text={r.eventId} />],
    ["State", stateLabel(r.state)],
    ["Attempt", `${r.attempt}: ${takeoverLabel(r.takeover)}`],
    ["Consecutive crashes", r.progress?.crashes ?? "–"],
    ["Next run", nextRun(r) ?? "–"],
    ["Attempt ID", <Code key="attempt">{r.attemptId === "" ? "–" : r.attemptId}</Code>],
    ["Fencing token", <Code key="fence">{String(r.fence)}</Code>],
    ["Digest schemes", r.digestSchemes.join(", ") || "none"],
    ["On lease expiry", leaseLossLabel(r.onLeaseLoss)],
    ["Event time", <DateTime key="event" at={r.eventTime} now={now} />],
    ["First claimed", <DateTime key="claimed" at={r.claimedAt} now={now} />],
    ["Last granted", <DateTime key="granted" at={r.grantedAt} now={now} />],
    ["Lease expires", <DateTime key="lease" at={r.leaseUntil} now={now} />],
    ["Record expires", <DateTime key="expires" at={r.expiresAt} now={now} />],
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

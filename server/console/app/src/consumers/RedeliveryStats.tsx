import { useQuery } from "@connectrpc/connect-query";
import { Alert, Loader, Stack, Table, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { PlanService, RetentionVerdict, type Redeliveries } from "../gen/warifu/v1/plan_pb";
import { formatCount } from "../format/numbers-and-bytes";
import { formatDuration } from "../format/time";

const verdicts: Readonly<Record<RetentionVerdict, readonly [title: string, color: string]>> = {
  [RetentionVerdict.UNSPECIFIED]: ["No data", "gray"],
  [RetentionVerdict.NOT_ENOUGH]: ["Not enough data: keep the window", "gray"],
  [RetentionVerdict.KEEP]: ["The window fits", "green"],
  [RetentionVerdict.SHORTEN]: ["The window can be shorter", "blue"],
  [RetentionVerdict.LENGTHEN]: ["The window should be longer", "red"],
};

/** Shows how late a consumer's redeliveries arrive, with the recommended redelivery window and retention. */
export function RedeliveryStats({ consumer }: { readonly consumer: string }): ReactNode {
  const { tenant } = useAuth();
  const query = useQuery(PlanService.method.planRetention, { tenant, consumer }, useAutoRefresh());
  if (query.error !== null) return <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />;
  if (query.data === undefined) return <Loader aria-label="Loading" />;
  const r = query.data;
  const [title, color] = verdicts[r.verdict];
  return (
    <Stack>
      <Alert color={color} title={title}>
        <Text size="sm">{r.why}</Text>
        <Text size="sm">
          Current: window {formatDuration(r.window)}, retention {formatDuration(r.retention)}. Recommended:{" "}
          {formatDuration(r.recommendedWindow)} and {formatDuration(r.recommendedRetention)}.
        </Text>
        {r.notes.map((note) => (
          <Text size="sm" key={note}>
            {note}
          </Text>
        ))}
      </Alert>
      {r.redeliveries === undefined ? (
        <Text c="dimmed">No redeliveries under this policy yet.</Text>
      ) : (
        <Histogram stats={r.redeliveries} />
      )}
    </Stack>
  );
}

function Histogram({ stats }: { readonly stats: Redeliveries }): ReactNode {
  const maxCount = stats.buckets.reduce((n, b) => (b.count > n ? b.count : n), 1n);
  return (
    <>
      <Text size="sm">
        {formatCount(stats.total)} duplicates: half within {formatDuration(stats.p50)}, 99 % within {formatDuration(stats.p99)},
        the oldest after {formatDuration(stats.oldest)}.{" "}
        {stats.afterWindow > 0n && `${formatCount(stats.afterWindow)} came after the window. `}
        {stats.tooOld > 0n && `${formatCount(stats.tooOld)} were TOO_OLD. `}
        {!stats.shared && "These figures cover one server since it started."}
      </Text>
      <Table aria-label="Duplicates by age">
        <Table.Tbody>
          {stats.buckets.map((b, i) => (
            <Table.Tr key={i}>
              <Table.Th w={120}>{b.upTo === undefined ? "older" : `under ${formatDuration(b.upTo)}`}</Table.Th>
              <Table.Td>
                <div
                  style={{
                    width: `${Number((b.count * 100n) / maxCount)}%`,
                    minWidth: 2,
                    height: 14,
                    background: "var(--mantine-primary-color-filled)",
                  }}
                />
              </Table.Td>
              <Table.Td w={90}>{formatCount(b.count)}</Table.Td>
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
    </>
  );
}

import { useQuery } from "@connectrpc/connect-query";
import { Alert, Badge, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { useAutoRefresh, useSettings } from "../app/settings";
import { TimeAgo, EscapedCode } from "../components/formatted-text";
import { RetentionAdminService, type SweepShard, SweepState } from "../gen/warifu/v1/retention_pb";
import { PanelTable } from "../overview/PanelTable";
import { Panel } from "../overview/Panel";
import { formatCount } from "../format/numbers-and-bytes";
import { formatDuration, formatTimestamp } from "../format/time";

const states: Readonly<Partial<Record<SweepState, readonly [label: string, color: string]>>> = {
  [SweepState.IDLE]: ["Idle", "gray"],
  [SweepState.RUNNING]: ["Running", "green"],
  [SweepState.PAUSED]: ["Paused", "yellow"],
  [SweepState.CLOCK_SUSPECT]: ["Suspect clock", "red"],
  [SweepState.FAILING]: ["Failing", "red"],
};

export function SweepsPanel(): ReactNode {
  const { zone } = useSettings();
  const query = useQuery(RetentionAdminService.method.getSweep, {}, useAutoRefresh());
  const sweeps = query.data?.sweeps;
  const now = query.dataUpdatedAt;
  return (
    <Panel title="Retention sweeps" hint="Sweeps delete expired records, shard by shard." query={query}>
      {sweeps?.pause !== undefined && (
        <Alert color="yellow" mx="md" mb="sm" title={`Paused since ${formatTimestamp(sweeps.pause.since, zone)}`}>
          By <EscapedCode text={sweeps.pause.actor} />: <EscapedCode text={sweeps.pause.reason} />
        </Alert>
      )}
      <PanelTable
        label="Retention sweeps"
        columns={[
          { label: "Shard", cell: (s) => s.shard },
          { label: "Status", cell: (s) => <Status shard={s} /> },
          { label: "Backlog", numeric: true, cell: (s) => formatCount(s.backlog) },
          { label: "Lag", numeric: true, cell: (s) => <Lag shard={s} /> },
          { label: "Last finished", numeric: true, secondary: true, cell: (s) => <TimeAgo at={s.doneAt} now={now} /> },
          { label: "Deleted", numeric: true, secondary: true, cell: (s) => formatCount(s.deleted) },
        ]}
        rows={sweeps?.shards}
        rowKey={(s) => String(s.shard)}
        empty="No sweep has run yet."
        limit={4}
        notable={(s) => s.state === SweepState.FAILING || s.state === SweepState.CLOCK_SUSPECT}
      />
    </Panel>
  );
}

function Lag({ shard: { lag, oldestDueAt } }: { readonly shard: SweepShard }): ReactNode {
  const { zone } = useSettings();
  return <span title={oldestDueAt && `Oldest expired record: ${formatTimestamp(oldestDueAt, zone)}`}>{formatDuration(lag)}</span>;
}

function Status({ shard }: { readonly shard: SweepShard }): ReactNode {
  const [label, color] = states[shard.state] ?? ["Unknown", "gray"];
  return (
    <>
      <Badge variant="light" color={color}>
        {label}
      </Badge>
      {shard.error !== "" && (
        <Text size="xs">
          <EscapedCode text={shard.error} />
        </Text>
      )}
    </>
  );
}

import { useQuery } from "@connectrpc/connect-query";
import { Alert, Badge, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { useLive, useSettings } from "../app/settings";
import { Ago, Foreign } from "../app/Shown";
import { RetentionAdminService, type SweepShard, SweepState } from "../gen/warifu/v1/retention_pb";
import { PanelTable } from "../overview/PanelTable";
import { Panel } from "../overview/Panel";
import { count } from "../words/bytes";
import { duration, instant } from "../words/time";

const states: Readonly<Partial<Record<SweepState, readonly [label: string, color: string]>>> = {
  [SweepState.IDLE]: ["Idle", "gray"],
  [SweepState.RUNNING]: ["Running", "green"],
  [SweepState.PAUSED]: ["Paused", "yellow"],
  [SweepState.CLOCK_SUSPECT]: ["Suspect clock", "red"],
  [SweepState.FAILING]: ["Failing", "red"],
};

export function Sweeps(): ReactNode {
  const { zone } = useSettings();
  const query = useQuery(RetentionAdminService.method.getSweep, {}, useLive());
  const sweeps = query.data?.sweeps;
  const now = query.dataUpdatedAt;
  return (
    <Panel title="Retention sweeps" hint="Sweeps delete expired records, shard by shard." query={query}>
      {sweeps?.pause !== undefined && (
        <Alert color="yellow" mx="md" mb="sm" title={`Paused since ${instant(sweeps.pause.since, zone)}`}>
          By <Foreign text={sweeps.pause.actor} />: <Foreign text={sweeps.pause.reason} />
        </Alert>
      )}
      <PanelTable
        label="Retention sweeps"
        columns={[
          { label: "Shard", cell: (s) => s.shard },
          { label: "Status", cell: (s) => <Status shard={s} /> },
          { label: "Backlog", numeric: true, cell: (s) => count(s.backlog) },
          { label: "Lag", numeric: true, cell: (s) => <Lag shard={s} /> },
          { label: "Last finished", numeric: true, secondary: true, cell: (s) => <Ago at={s.doneAt} now={now} /> },
          { label: "Deleted", numeric: true, secondary: true, cell: (s) => count(s.deleted) },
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
  return <span title={oldestDueAt && `Oldest expired record: ${instant(oldestDueAt, zone)}`}>{duration(lag)}</span>;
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
          <Foreign text={shard.error} />
        </Text>
      )}
    </>
  );
}

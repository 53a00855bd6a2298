import { useQuery } from "@connectrpc/connect-query";
import { Badge } from "@mantine/core";
import { TriangleAlert } from "lucide-react";
import { type ReactNode } from "react";
import { useAutoRefresh } from "../app/settings";
import { EscapedCode } from "../components/formatted-text";
import { ActivityService, type StoreStatus } from "../gen/warifu/v1/activity_pb";
import { type GetOverviewResponse } from "../gen/warifu/v1/overview_pb";
import { Chart } from "../overview/Chart";
import { type Fact, KeyValueTable } from "../overview/KeyValueTable";
import classes from "../overview/overview.module.css";
import { Panel, PanelNote } from "../overview/Panel";
import { formatCount, formatBytes } from "../format/numbers-and-bytes";
import { metricsOf, formatLatency, latencyTimeline, readings } from "./server-metrics";

const engines: Readonly<Record<string, string>> = { pebble: "Embedded", postgres: "PostgreSQL", cockroach: "CockroachDB" };

function storeFacts({ engine, ready, records, diskBytes, freeBytes }: StoreStatus): Fact[] {
  return [
    {
      label: "Status",
      value: (
        <Badge variant="light" color={ready ? "green" : "red"}>
          {ready ? "Healthy" : "Unavailable"}
        </Badge>
      ),
    },
    { label: "Engine", value: engines[engine] ?? engine },
    ...(records === undefined ? [] : [{ label: "Records (estimate)", value: formatCount(records) }]),
    ...(diskBytes === undefined ? [] : [{ label: "Disk used", value: formatBytes(diskBytes) }]),
    ...(freeBytes === undefined ? [] : [{ label: "Disk free", value: formatBytes(freeBytes) }]),
  ];
}

export function StoreHealth(): ReactNode {
  const query = useQuery(ActivityService.method.getInstallationStatus, {}, useAutoRefresh());
  // After a failed refresh, an earlier "Healthy" would mislead.
  const store = query.isError ? undefined : query.data?.store;
  return (
    <Panel title="Store" query={query}>
      {store !== undefined && <KeyValueTable label="Store" facts={storeFacts(store)} />}
    </Panel>
  );
}

interface ServerProps {
  readonly overview: GetOverviewResponse;
}

export function ServerHealth({ overview }: ServerProps): ReactNode {
  const facts = readings(metricsOf(overview)).map(({ label, text, bad }) => ({
    label,
    value: bad ? (
      <span className={classes["alarm"]}>
        <TriangleAlert size={12} role="img" aria-label="Needs attention" /> {text}
      </span>
    ) : (
      text
    ),
  }));
  return (
    <Panel title="Responding server" hint={<EscapedCode text={overview.server} />}>
      {facts.length === 0 ? <PanelNote>No metrics yet.</PanelNote> : <KeyValueTable label="Responding server" facts={facts} />}
    </Panel>
  );
}

const percentiles = [
  { key: "p50", color: "var(--mantine-color-teal-6)" },
  { key: "p99", color: "var(--mantine-color-orange-6)" },
];

export function Latency({ overview }: ServerProps): ReactNode {
  const timeline = latencyTimeline(overview);
  const latest = timeline.points.findLast((p) => "p99" in p.values)?.values;
  const series =
    latest === undefined ? [] : percentiles.map((p) => ({ ...p, label: p.key, summary: formatLatency(latest[p.key] ?? 0) }));
  return (
    <Panel title="Claim latency" hint="The last hour, on the server that responded.">
      <Chart label="Claim latency" kind="lines" series={series} timeline={timeline} format={formatLatency} empty="No measurements yet." />
    </Panel>
  );
}

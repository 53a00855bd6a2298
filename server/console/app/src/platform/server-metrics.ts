import { type GetOverviewResponse } from "../gen/warifu/v1/overview_pb";
import { formatRatio, type Timeline, trimStart } from "../overview/traffic";
import { formatCount } from "../format/numbers-and-bytes";
import { toMillis, formatMillis } from "../format/time";

/** A formatted server metric. It is `bad` if it needs an operator's attention. */
interface Reading {
  readonly label: string;
  readonly text: string;
  readonly bad: boolean;
}

type Format = (value: number) => readonly [text: string, bad: boolean];
type Metrics = ReadonlyMap<string, number>;

export function metricsOf(overview: GetOverviewResponse | undefined): Metrics {
  return new Map(overview?.figures.map((f) => [f.name, f.value]));
}

/** How much of its concurrency limit the server uses. */
export function concurrency(metrics: Metrics): Reading | undefined {
  const [slots, used] = [metrics.get("rpc_slots"), metrics.get("rpc_slots_used")];
  if (slots === undefined || used === undefined || slots <= 0) return undefined;
  return { label: "Concurrent requests", text: `${formatCount(used)} of ${formatCount(slots)}`, bad: used / slots >= 0.9 };
}

/** Formats a server's metrics, leaving out those that it does not report. */
export function readings(metrics: Metrics): Reading[] {
  const read = (label: string, value: number | undefined, format: Format): Reading | undefined => {
    if (value === undefined) return undefined;
    const [text, bad] = format(value);
    return { label, text, bad };
  };
  return [
    read("Readiness", metrics.get("ready"), (v) => (v === 1 ? ["Ready", false] : ["Not ready", true])),
    read("Store connection", metrics.get("store_up"), (v) => (v === 1 ? ["Up", false] : ["Down", true])),
    read("Circuit breaker", metrics.get("breaker_state"), (v) => (v === 0 ? ["Closed", false] : ["Open", true])),
    concurrency(metrics),
    read("Queued requests", metrics.get("rpc_queued"), (v) => [formatCount(v), v > 0]),
    read("Sweep lag", metrics.get("sweep_lag_seconds"), (v) => [formatMillis(v * 1000), v > 3600]),
    read("Filter fill", metrics.get("filter_fill_ratio"), (v) => [formatRatio(v), v > 0.6]),
    read("Filter false positives", falsePositives(metrics), (v) => [formatRatio(v), v > 0.05]),
    read("Unprotected runs since start", metrics.get("unprotected_runs"), (v) => [formatCount(v), v > 0]),
    read("Runs to reconcile", metrics.get("journal_entries"), (v) => [formatCount(v), v > 0]),
  ].filter((r) => r !== undefined);
}

/** The fraction of absent keys that the Bloom filter failed to rule out. Undefined if no absent key was looked up. */
export function falsePositives(metrics: Metrics): number | undefined {
  const [skipped, wrong] = [metrics.get("filter_skipped_reads") ?? 0, metrics.get("filter_false_positives") ?? 0];
  return skipped + wrong === 0 ? undefined : wrong / (skipped + wrong);
}

/** Claim latency in milliseconds. An interval without requests has no values, so the chart shows a gap instead of zero. */
export function latencyTimeline(overview: GetOverviewResponse): Timeline {
  const stepMs = Number(overview.step?.seconds ?? 1n) * 1000;
  const start = (overview.until === undefined ? 0 : toMillis(overview.until)) - overview.p99Seconds.length * stepMs;
  const points = overview.p99Seconds.map((p99, i) => ({
    time: start + i * stepMs,
    values: p99 > 0 ? { p50: 1000 * (overview.p50Seconds[i] ?? 0), p99: 1000 * p99 } : {},
  }));
  return { stepMs, points: trimStart(points) };
}

export function formatLatency(ms: number): string {
  return ms < 1000 ? `${Number(ms.toPrecision(ms < 10 ? 2 : 3))} ms` : formatMillis(ms);
}

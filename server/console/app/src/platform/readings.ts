import { type GetOverviewResponse } from "../gen/warifu/v1/overview_pb";
import { formatRatio, type Timeline, trimStart } from "../overview/traffic";
import { count } from "../words/bytes";
import { millis, span } from "../words/time";

/** A formatted server metric. It is `bad` if it needs an operator's attention. */
interface Reading {
  readonly label: string;
  readonly text: string;
  readonly bad: boolean;
}

type Format = (value: number) => readonly [text: string, bad: boolean];
type Figures = ReadonlyMap<string, number>;

export function figuresOf(overview: GetOverviewResponse | undefined): Figures {
  return new Map(overview?.figures.map((f) => [f.name, f.value]));
}

/** How much of its concurrency limit the server uses. */
export function concurrency(figures: Figures): Reading | undefined {
  const [slots, used] = [figures.get("rpc_slots"), figures.get("rpc_slots_used")];
  if (slots === undefined || used === undefined || slots <= 0) return undefined;
  return { label: "Concurrent requests", text: `${count(used)} of ${count(slots)}`, bad: used / slots >= 0.9 };
}

/** Formats a server's metrics, leaving out those that it does not report. */
export function readings(figures: Figures): Reading[] {
  const read = (label: string, value: number | undefined, format: Format): Reading | undefined => {
    if (value === undefined) return undefined;
    const [text, bad] = format(value);
    return { label, text, bad };
  };
  return [
    read("Readiness", figures.get("ready"), (v) => (v === 1 ? ["Ready", false] : ["Not ready", true])),
    read("Store connection", figures.get("store_up"), (v) => (v === 1 ? ["Up", false] : ["Down", true])),
    read("Circuit breaker", figures.get("breaker_state"), (v) => (v === 0 ? ["Closed", false] : ["Open", true])),
    concurrency(figures),
    read("Queued requests", figures.get("rpc_queued"), (v) => [count(v), v > 0]),
    read("Sweep lag", figures.get("sweep_lag_seconds"), (v) => [span(v * 1000), v > 3600]),
    read("Filter fill", figures.get("filter_fill_ratio"), (v) => [formatRatio(v), v > 0.6]),
    read("Filter false positives", falsePositives(figures), (v) => [formatRatio(v), v > 0.05]),
    read("Unprotected runs since start", figures.get("unprotected_runs"), (v) => [count(v), v > 0]),
    read("Runs to reconcile", figures.get("journal_entries"), (v) => [count(v), v > 0]),
  ].filter((r) => r !== undefined);
}

/** The fraction of absent keys that the filter failed to rule out. Undefined if there were none. */
export function falsePositives(figures: Figures): number | undefined {
  const [skipped, wrong] = [figures.get("filter_skipped_reads") ?? 0, figures.get("filter_false_positives") ?? 0];
  return skipped + wrong === 0 ? undefined : wrong / (skipped + wrong);
}

/** Claim latency in milliseconds. A step without calls is a gap, not a latency of zero. */
export function latencyTimeline(overview: GetOverviewResponse): Timeline {
  const stepMs = Number(overview.step?.seconds ?? 1n) * 1000;
  const start = (overview.until === undefined ? 0 : millis(overview.until)) - overview.p99Seconds.length * stepMs;
  const points = overview.p99Seconds.map((p99, i) => ({
    time: start + i * stepMs,
    values: p99 > 0 ? { p50: 1000 * (overview.p50Seconds[i] ?? 0), p99: 1000 * p99 } : {},
  }));
  return { stepMs, points: trimStart(points) };
}

export function formatLatency(ms: number): string {
  return ms < 1000 ? `${Number(ms.toPrecision(ms < 10 ? 2 : 3))} ms` : span(ms);
}

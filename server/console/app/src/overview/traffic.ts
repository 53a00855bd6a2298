import { type GetTrafficResponse } from "../gen/warifu/v1/activity_pb";
import { formatCount } from "../format/numbers-and-bytes";
import { toMillis } from "../format/time";

interface Series {
  readonly key: string;
  readonly label: string;
  readonly color: string;
}

/** The values of one step (time bucket) of a chart. A series without a value has a gap there. */
export interface Point {
  readonly time: number;
  readonly values: Readonly<Record<string, number>>;
}

export interface Timeline {
  readonly stepMs: number;
  readonly points: readonly Point[];
}

export interface PlotProps {
  readonly label: string;
  /** Bars are stacked counts. */
  readonly kind: "bars" | "lines";
  /** The legend shows each series with its summary, and doubles as the chart's text alternative. */
  readonly series: readonly (Series & { readonly summary: string })[];
  readonly timeline: Timeline;
  readonly format: (value: number) => string;
}

/** The decisions, in stacking order from the bottom. */
export const decisions: readonly (Series & { readonly problem: boolean })[] = [
  { key: "granted", label: "Granted", color: "var(--mantine-color-teal-6)", problem: false },
  { key: "duplicate", label: "Duplicate", color: "var(--mantine-color-indigo-4)", problem: false },
  { key: "in_progress", label: "In progress", color: "var(--mantine-color-cyan-3)", problem: false },
  { key: "attempt_ended", label: "Attempt ended", color: "var(--mantine-color-gray-5)", problem: false },
  { key: "mismatch", label: "Mismatch", color: "var(--mantine-color-orange-6)", problem: true },
  { key: "too_old", label: "Too old", color: "var(--mantine-color-grape-5)", problem: true },
  { key: "in_doubt", label: "In doubt", color: "var(--mantine-color-red-7)", problem: true },
  { key: "observed_duplicate", label: "Would be duplicate (ran)", color: "var(--mantine-color-blue-8)", problem: false },
  { key: "observed_mismatch", label: "Would be mismatch (ran)", color: "var(--mantine-color-orange-3)", problem: true },
  { key: "observed_too_old", label: "Would be too old (ran)", color: "var(--mantine-color-grape-2)", problem: true },
  { key: "observed_in_doubt", label: "Would be in doubt (ran)", color: "var(--mantine-color-red-3)", problem: true },
  { key: "unprotected", label: "Unprotected", color: "var(--mantine-color-yellow-5)", problem: true },
  { key: "failed", label: "Failed", color: "var(--mantine-color-pink-9)", problem: true },
  { key: "quota_exceeded", label: "Over quota", color: "var(--mantine-color-violet-8)", problem: true },
];

const problemKeys = new Set(decisions.filter((d) => d.problem).map((d) => d.key));

/** The values of the `range` URL parameter, with their lengths in seconds. */
export const ranges = { "1h": 3600, "6h": 21_600, "24h": 86_400, "7d": 604_800, "30d": 2_592_000 } as const;
export type Range = keyof typeof ranges;

function isRange(text: string): text is Range {
  return Object.hasOwn(ranges, text);
}

export function parseRange(text: string | undefined): Range {
  return text !== undefined && isRange(text) ? text : "1h";
}

export type Totals = readonly { readonly decision: string; readonly count: bigint }[];

interface Summary {
  readonly claims: number;
  readonly granted: number;
  readonly duplicates: number;
  readonly problems: number;
  /** Duplicates as a fraction of the claims that received a decision. Undefined if there were none. */
  readonly duplicateRatio: number | undefined;
}

export function total(totals: Totals, include: (decision: string) => boolean): number {
  return totals.reduce((sum, t) => sum + (include(t.decision) ? Number(t.count) : 0), 0);
}

export function summarize(totals: Totals): Summary {
  const duplicates = total(totals, (d) => d === "duplicate");
  const decided = total(totals, (d) => d !== "failed" && d !== "quota_exceeded");
  return {
    claims: total(totals, () => true),
    granted: total(totals, (d) => d === "granted"),
    duplicates,
    problems: total(totals, (d) => problemKeys.has(d)),
    duplicateRatio: decided === 0 ? undefined : duplicates / decided,
  };
}

const observedOutcomes = { duplicate: "a duplicate", mismatch: "a mismatch", too_old: "too old", in_doubt: "in doubt" };

/** Says what clients in observe mode found, or returns undefined if they found nothing. */
export function describeObserved(totals: Totals): string | undefined {
  const found = Object.entries(observedOutcomes).flatMap(([decision, outcome]) => {
    const n = total(totals, (d) => d === `observed_${decision}`);
    return n === 0 ? [] : [`${formatCount(n)} ${n === 1 ? "delivery" : "deliveries"} would have been ${outcome}`];
  });
  return found.length === 0 ? undefined : `${found.join(", and ")}. Warifu prevented none of these: the handler ran each time.`;
}

/** A chart shows at least this many steps, so that a single step does not fill its width. */
const minSteps = 15;

/** Drops the empty steps before the first data, which would squeeze a new installation's traffic into a sliver. */
export function trimStart(points: readonly Point[]): readonly Point[] {
  const first = points.findIndex(hasData);
  return first < 0 ? points : points.slice(Math.max(0, Math.min(first, points.length - minSteps)));
}

function hasData(point: Point): boolean {
  return Object.values(point.values).some((n) => n > 0);
}

export function timeline(traffic: GetTrafficResponse): Timeline {
  const stepMs = Number(traffic.step?.seconds ?? 60n) * 1000;
  const start = traffic.startTime === undefined ? 0 : toMillis(traffic.startTime);
  const points = Array.from({ length: traffic.steps }, (_, i) => ({
    time: start + i * stepMs,
    values: Object.fromEntries(traffic.series.map((s) => [s.decision, Number(s.counts[i] ?? 0n)])),
  }));
  return { stepMs, points: trimStart(points) };
}

/**
 * The shortest period over which a rate is averaged. Otherwise a burst at the start of a step would show as a huge
 * rate.
 */
const minRateSeconds = 10;

/** The divisor for a rate: the seconds since the first step with claims. Earlier idle time would dilute the rate. */
export function activeSeconds(traffic: GetTrafficResponse): number {
  const first = timeline(traffic).points.find(hasData);
  if (first === undefined || traffic.endTime === undefined) return minRateSeconds;
  return Math.max(minRateSeconds, (toMillis(traffic.endTime) - first.time) / 1000);
}

/** Formats a rate. A rate above zero never reads as zero. */
export function formatRate(perSecond: number): string {
  if (perSecond > 0 && perSecond < 0.01) return "<0.01/s";
  return `${perSecond < 10 ? Number(perSecond.toFixed(perSecond < 1 ? 2 : 1)) : formatCount(Math.round(perSecond))}/s`;
}

/** Formats a ratio as a percentage, without ever rounding to 0% or 100%. */
export function formatRatio(ratio: number | undefined): string {
  if (ratio === undefined) return "–";
  if (ratio > 0 && ratio < 0.001) return "<0.1%";
  if (ratio < 1 && ratio > 0.999) return ">99.9%";
  return `${Number((100 * ratio).toFixed(1))}%`;
}

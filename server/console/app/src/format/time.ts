import { type Duration, type Timestamp } from "@bufbuild/protobuf/wkt";

export type Zone = "local" | "UTC";

const pad = (n: number, width = 2): string => String(n).padStart(width, "0");

/** Formats a timestamp with millisecond precision, or returns "–" if it is undefined. */
export function formatTimestamp(at: Timestamp | undefined, zone: Zone): string {
  if (at === undefined) return "–";
  const d = new Date(toMillis(at));
  const [date, time, ms] =
    zone === "UTC"
      ? [
          [d.getUTCFullYear(), d.getUTCMonth() + 1, d.getUTCDate()],
          [d.getUTCHours(), d.getUTCMinutes(), d.getUTCSeconds()],
          d.getUTCMilliseconds(),
        ]
      : [[d.getFullYear(), d.getMonth() + 1, d.getDate()], [d.getHours(), d.getMinutes(), d.getSeconds()], d.getMilliseconds()];
  return `${date.map((n) => pad(n)).join("-")} ${time.map((n) => pad(n)).join(":")}.${pad(ms, 3)}${zone === "UTC" ? " UTC" : ""}`;
}

/** Returns text such as "14:05:09" or "14:05:09 UTC". */
export function formatTimeOfDay(ms: number, zone: Zone): string {
  const text = new Date(ms).toLocaleTimeString("en-GB", zone === "UTC" ? { timeZone: "UTC" } : {});
  return zone === "UTC" ? `${text} UTC` : text;
}

/** Returns milliseconds since the Unix epoch, rounded down. */
export function toMillis(at: Timestamp): number {
  return Number(at.seconds) * 1000 + Math.floor(at.nanos / 1e6);
}

const units: readonly (readonly [number, string])[] = [
  [86_400_000, "d"],
  [3_600_000, "h"],
  [60_000, "min"],
  [1000, "s"],
];

/** Formats a duration in at most two units, such as "2 d 3 h" or "1.5 s". */
export function formatMillis(ms: number): string {
  if (ms < 0) return `-${formatMillis(-ms)}`;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${Number((ms / 1000).toFixed(1))} s`;
  const parts: string[] = [];
  let left = ms;
  for (const [size, unit] of units) {
    const n = Math.floor(left / size);
    if (n > 0) parts.push(`${n} ${unit}`);
    else if (parts.length > 0) break;
    left -= n * size;
    if (parts.length === 2) break;
  }
  return parts.join(" ");
}

export function formatDuration(d: Duration | undefined): string {
  return d === undefined ? "–" : formatMillis(Number(d.seconds) * 1000 + d.nanos / 1e6);
}

/** Returns text such as "3 min ago" or "in 2 h". */
export function formatRelative(at: Timestamp | undefined, now: number): string {
  if (at === undefined) return "–";
  const ms = toMillis(at) - now;
  return ms > 0 ? `in ${formatMillis(ms)}` : `${formatMillis(-ms)} ago`;
}

/** An age in its largest unit. A negative age comes from clock skew and reads as "just now". */
export function formatAge(ms: number): string {
  const largest = units.find(([size]) => ms >= size);
  return largest === undefined ? "just now" : `${Math.floor(ms / largest[0])} ${largest[1]} ago`;
}

/** The units that the command line accepts, down to seconds, in descending order. */
const unitPatterns: readonly (readonly [seconds: number, names: string])[] = [
  [604_800, "w|weeks?"],
  [86_400, "d|days?"],
  [3600, "h|hrs?|hours?"],
  [60, "m|mins?|minutes?"],
  [1, "s|secs?|seconds?"],
];

const durationPattern = new RegExp(`^${unitPatterns.map(([, names]) => `(?:(\\d{1,9}) *(?:${names}) *)?`).join("")}$`, "i");

/** Converts a duration such as "30s", "1d12h" or "90 minutes" to seconds. Returns undefined if the text is invalid. */
export function parseSeconds(text: string): number | undefined {
  const match = durationPattern.exec(text.trim());
  const couldMeanMonths = /M(?![a-zA-Z])/.test(text);
  if (match === null || match[0] === "" || couldMeanMonths) return undefined;
  return unitPatterns.reduce((sum, [seconds], i) => sum + seconds * Number(match[i + 1] ?? 0), 0);
}

import { type Zone } from "../format/time";

const minute = 60_000;
const hour = 60 * minute;
const day = 24 * hour;
const tickIntervals = [1, 2, 5, 10, 30, 60, 120, 240, 720, 1440, 2880].map((minutes) => minutes * minute);
const maxTicks = 8;

function format(time: number, zone: Zone, options: Intl.DateTimeFormatOptions): string {
  return new Date(time).toLocaleString("en-US", { ...options, ...(zone === "UTC" ? { timeZone: "UTC" } : {}) });
}

const date = (time: number, zone: Zone): string => format(time, zone, { month: "short", day: "numeric" });
const clock = (time: number, zone: Zone): string => format(time, zone, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

/** Returns the axis labels, keyed by time. Ticks fall on round wall-clock times in the zone, such as every full hour. */
export function timeTicks(times: readonly number[], stepMs: number, zone: Zone): ReadonlyMap<number, string> {
  const interval = tickIntervals.find((i) => i >= stepMs && i * maxTicks >= times.length * stepMs) ?? 5 * day;
  const ticks = new Map<number, string>();
  for (const time of times) {
    const wall = zone === "UTC" ? time : time - new Date(time).getTimezoneOffset() * minute;
    if (wall % interval < stepMs) ticks.set(time, wall % day < stepMs ? date(time, zone) : clock(time, zone));
  }
  return ticks;
}

/** Formats a data point's time range for a tooltip, such as "Mar 2, 14:05 – 14:10 UTC". */
export function stepLabel(time: number, stepMs: number, zone: Zone): string {
  const period =
    stepMs < minute ? format(time, zone, { timeStyle: "medium", hourCycle: "h23" }) : `${clock(time, zone)} – ${clock(time + stepMs, zone)}`;
  return `${date(time, zone)}, ${period}${zone === "UTC" ? " UTC" : ""}`;
}

/** Decides when an event is too old to be treated as new. */

import { type Micros, never } from "./record.js";

/** A consumer's current retention. `raises` lists when the retention was increased, and from what value. */
export interface History {
  readonly retention: Micros;
  readonly raises: readonly { readonly at: Micros; readonly from: Micros }[];
}

const skewMax: Micros = 300_000_000;

/** Returns how far in the future an event time may be: (retention - redelivery window) / 2, but at most five minutes. */
export function skewOf(window: Micros, retention: Micros): Micros {
  return Math.max(0, Math.min(skewMax, Math.floor((retention - window) / 2)));
}

/** Returns the time from which a claim with this event time gets TOO_OLD if the event has no record. */
export function insertBefore(history: History, eventTime: Micros | undefined, skew: Micros): Micros {
  if (eventTime === undefined) return never;
  const earliest = eventTime - skew;
  if (earliest <= 0) return 0;
  const earlierRetentions = history.raises.filter((raise) => earliest <= raise.at).map((raise) => raise.from);
  return earliest + Math.min(history.retention, ...earlierRetentions);
}

/** The rules for completing, extending and releasing a grant. The attempt ID and fencing token must match the record. */

import type { State } from "../../api/event.js";
import type { Entry, Found, Micros, StoredResult } from "./record.js";
import { completed, effectiveState, extendExpiry, live, releasable, released, sameResult, stepState, unfinished } from "./record.js";

export type Transition = { readonly attemptId: string; readonly fence: bigint } & (
  | { readonly kind: "COMPLETE"; readonly result: StoredResult }
  | { readonly kind: "EXTEND"; readonly lease: Micros }
  | { readonly kind: "RELEASE" }
);

export interface Reply {
  readonly status: "OK" | "STALE" | "RESULT_CONFLICT";
  /** The event's state after the call, taking an expired lease into account. */
  readonly state: Exclude<State, "UNKNOWN">;
  /** The remaining lease after a successful extension, and otherwise 0. */
  readonly lease: Micros;
  readonly expiresAt: Micros | undefined;
}

export function transition(found: Found, t: Transition, now: Micros): { readonly entry: Found; readonly reply: Reply } {
  const refused = (status: "STALE" | "RESULT_CONFLICT"): { entry: Found; reply: Reply } => ({
    entry: found,
    reply: { status, state: effectiveState(found, now), lease: 0, expiresAt: found?.expiresAt },
  });
  if (found?.attemptId !== t.attemptId || found.fence !== t.fence) return refused("STALE");
  if (t.kind === "COMPLETE" && found.state === "COMPLETED") {
    return sameResult(found.result, t.result) ? { entry: found, reply: ok(found, t, now) } : refused("RESULT_CONFLICT");
  }
  if (t.kind === "RELEASE" && unfinished(found) && !releasable(found, now)) return { entry: found, reply: ok(found, t, now) };
  const next = changed(found, t, now);
  if (next === undefined) return refused("STALE");
  const entry = extendExpiry(next, now);
  return { entry, reply: ok(entry, t, now) };
}

/** Releases an attempt by its ID alone. The attempt never ran, so it does not count towards the cap. */
export function abandon(found: Found, attemptId: string, now: Micros): { readonly entry: Found; readonly settlement: "RELEASED" | "UNCHANGED" } {
  if (found?.attemptId !== attemptId || !releasable(found, now)) return { entry: found, settlement: "UNCHANGED" };
  // With an open step, the attempt has run after all.
  if (stepState(found) === "OPEN") return { entry: extendExpiry(released(found, now), now), settlement: "RELEASED" };
  const { attemptsMax } = found.terms;
  const terms = { ...found.terms, attemptsMax: attemptsMax > 0 ? attemptsMax + 1 : 0 };
  return { entry: extendExpiry({ ...found, state: "RELEASED", endedAt: now, abandoned: true, terms }, now), settlement: "RELEASED" };
}

function changed(found: Entry, t: Transition, now: Micros): Entry | undefined {
  switch (t.kind) {
    case "COMPLETE": // allowed until the next grant, even if the attempt is late, in doubt or released
      return found.state === "FORGOTTEN" ? undefined : completed(found, t.result, now);
    case "EXTEND": {
      if (!live(found, now)) return undefined;
      return { ...found, leaseUntil: Math.max(found.leaseUntil, Math.min(now + t.lease, found.holdUntil)) };
    }
    case "RELEASE":
      return releasable(found, now) ? released(found, now) : undefined;
  }
}

function ok(entry: Entry, t: Transition, now: Micros): Reply {
  const lease = t.kind === "EXTEND" ? entry.leaseUntil - now : 0;
  return { status: "OK", state: effectiveState(entry, now), lease, expiresAt: entry.expiresAt };
}

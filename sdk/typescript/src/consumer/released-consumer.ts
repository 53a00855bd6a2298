/**
 * Asks the loop about a grant. This version's loop decides everything in `admitGrant`. A released one leaves the crash marker
 * and the crash records to its handler, so the rest of this file repeats those rules of delivery/crash.ts.
 */

import type { Grant, ProtectedGrant } from "../api/event.js";
import { exchange, recordsOf, recordTime, type Target, timeOf } from "./bookkeeping.js";
import { markerId } from "./bookkeeping-names.js";
import { type Admission, claimMarker, markerOf } from "./crash-marker.js";
import type { Supervisor } from "./supervisor.js";

export async function admit(loop: Supervisor, admission: Admission): Promise<Grant | undefined> {
  const { grant: offered, lease } = admission;
  admission.postponed = offered.unprotected && loop.needsProtection === true;
  if (admission.postponed) return undefined;
  const grant = await loop.admitGrant(offered, lease);
  if (grant === undefined) {
    const claimsAlone = loop.suspicion === "crashedAgain" && !offered.unprotected && !isLastTry(loop);
    if (claimsAlone) await share(loop, admission, "alone", true);
    return undefined;
  }
  const mayBeIsolated = loop.suspicion === "unsuspected" && loop.mayHaveVerdict === true;
  if (mayBeIsolated && (await share(loop, admission, "alone", false)) > 0 && loop.suspect?.() !== true) return undefined;
  if (grant.unprotected) return grant;
  try {
    if (!(await awaitsLastTry(loop, admission))) {
      if (!loop.needsMarker()) return grant;
      if (!(await crashedAlone(loop, admission, grant))) return lease.aborted ? undefined : grant;
    }
    loop.convict?.();
    return undefined;
  } catch (error) {
    admission.error = error;
    admission.postponed = true;
    loop.unmarked = true;
    return undefined;
  }
}

const isLastTry = ({ role }: Supervisor): boolean => role === "suspect" || role === "held";

async function awaitsLastTry(loop: Supervisor, admission: Admission): Promise<boolean> {
  const { mayHaveVerdict = false, periodMs = 0, role, suspicion } = loop;
  if (!mayHaveVerdict || periodMs === 0 || role !== undefined || suspicion === "unsuspected") return false;
  const parkedAt = await share(loop, admission, "parked", false);
  return parkedAt > 0 && (Date.now() - parkedAt < periodMs || (await share(loop, admission, "held", false)) > 0);
}

async function crashedAlone(loop: Supervisor, admission: Admission, grant: ProtectedGrant): Promise<boolean> {
  const { client, event, lease } = admission;
  const { role, periodMs = 0, copyName = "" } = loop;
  admission.marker = await claimMarker(client, markerOf(event, loop), lease, grant.takeover === "LEASE_LAPSED");
  let hasCrashed = admission.marker?.crashed === true && loop.noCrashSince !== true;
  loop.markerClaimed?.();
  if (isLastTry(loop) && periodMs > 0) {
    const tried = await exchange(recordOf(admission, `tried${copyName}`), recordTime());
    if (tried.kind === "errored") throw tried.error;
    hasCrashed &&= tried.kind !== "absent";
  }
  if (role === undefined && hasCrashed) await share(loop, admission, "parked", true);
  return (role === "suspect" && (await share(loop, admission, "dead", hasCrashed)) > 0) || hasCrashed;
}

/** Returns when an earlier call stored the record, or 0. */
async function share(loop: Supervisor, admission: Admission, name: string, write: boolean): Promise<number> {
  const { body, error } = await exchange(recordOf(admission, name), write ? recordTime() : undefined);
  if (error !== undefined) loop.warn?.("a crash verdict was not shared", { error });
  return body === undefined ? 0 : timeOf(body);
}

function recordOf({ client, event }: Admission, name: string): Target {
  return { store: recordsOf(client, event), id: `${markerId(event.id, false)}/${name}` };
}

import { type Client } from "@connectrpc/connect";
import { oldServerMessage } from "../api/errors";
import { BulkAction, type ClaimAdminService, type ClaimVersion } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord, Outcome, State } from "../gen/warifu/v1/claim_pb";
import { toRequest, type Filter } from "./filter";
import { isHalfDone } from "./steps";

export type BulkActionName = "resolve" | "retry" | "forget";

const bulkActions = { resolve: BulkAction.COMPLETE, retry: BulkAction.RETRY, forget: BulkAction.FORGET } as const;

/** Resolving in bulk stores a success without a result. */
function completionFor(action: BulkActionName, skipSteps: boolean): { completion?: { outcome: Outcome }; skipSteps?: boolean } {
  return action === "resolve" ? { completion: { outcome: Outcome.SUCCEEDED }, skipSteps } : {};
}

export interface Tally {
  readonly changed: number;
  /** Claims that were skipped because they changed concurrently. */
  readonly skipped: number;
}

/** Returns the states that both match the filter and allow the action. */
export function statesFor(
  action: BulkActionName,
  filter: Filter,
  allowedStates: (action: BulkActionName) => readonly State[],
): readonly State[] {
  // Only completed claims have an outcome.
  const possible = allowedStates(action).filter((state) => filter.outcomes.length === 0 || state === State.COMPLETED);
  return filter.states.length === 0 ? possible : filter.states.filter((state) => possible.includes(state));
}

type Admin = Client<typeof ClaimAdminService>;

/** The most claims that one confirmation covers. The browser keeps them in memory. */
const targetMax = 100_000;
/** The server's limit on the claims in one request. */
const batchMax = 100;

interface Batch {
  readonly consumer: string;
  readonly claims: readonly Pick<ClaimVersion, "eventId" | "fence" | "state">[];
}

/** The claims that the user confirms, each with the fencing token and state that it had when it was read. */
export interface Target {
  readonly batches: readonly Batch[];
  readonly count: number;
  /** How many of the claims have steps that resolving would skip. The user must confirm that. */
  readonly halfDone: number;
  /** The search stopped at the limit, so more claims may match. */
  readonly more: boolean;
}

export function selectionTarget(selected: readonly ClaimRecord[]): Target {
  const batches: Batch[] = [];
  for (const consumer of new Set(selected.map((c) => c.consumer))) {
    const claims = selected
      .filter((c) => c.consumer === consumer)
      .map(({ eventId, fence, state }) => ({ eventId, fence, state }));
    for (let i = 0; i < claims.length; i += batchMax) batches.push({ consumer, claims: claims.slice(i, i + batchMax) });
  }
  return { batches, count: selected.length, halfDone: selected.filter(isHalfDone).length, more: false };
}

interface Search {
  readonly tenant: string;
  readonly filter: Filter;
  readonly states: readonly State[];
  readonly action: BulkActionName;
}

/** Finds the claims that match the filter and allow the action, reporting progress after each page. */
export async function findMatching(
  admin: Admin,
  { tenant, filter, states, action }: Search,
  signal: AbortSignal,
  progress: (matched: number, scanned: number) => void,
): Promise<Target> {
  const completion = completionFor(action, true); // the count includes claims whose skipping is confirmed later
  const request = { tenant, ...toRequest(filter), states: [...states], action: bulkActions[action], ...completion };
  const batches: Batch[] = [];
  let [count, halfDone, scanned, pageToken] = [0, 0, 0, ""];
  do {
    const page = await admin.resolveClaims({ ...request, dryRun: true, pageToken }, { signal });
    // 0.2.0 ignores the list of claims, and would change all that match.
    if (page.claims.length < page.matched) throw new Error(oldServerMessage);
    if (page.claims.length > 0) batches.push({ consumer: filter.consumer, claims: page.claims });
    count += page.claims.length;
    halfDone += page.halfDone;
    scanned += page.scanned;
    progress(count, scanned);
    pageToken = page.nextPageToken;
  } while (pageToken !== "" && count < targetMax);
  return { batches, count, halfDone, more: pageToken !== "" };
}

interface Job {
  readonly tenant: string;
  readonly target: Target;
  readonly action: BulkActionName;
  readonly reason: string;
}

/**
 * Applies the action to the target's claims, skipping those that have changed. It stops only between requests, so that
 * the tally is exact unless there is an error.
 */
export async function applyToTarget(
  admin: Admin,
  { tenant, target, action, reason }: Job,
  stop: AbortSignal,
  progress: (tally: Tally) => void,
): Promise<{ readonly tally: Tally; readonly error: unknown }> {
  const request = { tenant, reason, action: bulkActions[action], ...completionFor(action, target.halfDone > 0) };
  let tally: Tally = { changed: 0, skipped: 0 };
  for (const { consumer, claims } of target.batches) {
    if (stop.aborted) break;
    progress(tally);
    try {
      const { changed, movedOn } = await admin.resolveClaims({ ...request, consumer, claims: [...claims] });
      tally = { changed: tally.changed + changed, skipped: tally.skipped + movedOn };
    } catch (error) {
      return { tally, error };
    }
  }
  return { tally, error: null };
}

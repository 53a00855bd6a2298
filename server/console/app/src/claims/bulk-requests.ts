import { type Client, Code, ConnectError } from "@connectrpc/connect";
import { BulkAction, type ClaimAdminService, Resolution } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord, Outcome, State } from "../gen/warifu/v1/claim_pb";
import { toRequest, type Filter } from "./filter";

export type BulkActionName = "resolve" | "retry" | "forget";

const bulkActions = { resolve: BulkAction.COMPLETE, retry: BulkAction.RETRY, forget: BulkAction.FORGET } as const;

/** Resolving in bulk stores a success without a result. */
function completionFor(action: BulkActionName): { completion?: { outcome: Outcome } } {
  return action === "resolve" ? { completion: { outcome: Outcome.SUCCEEDED } } : {};
}

export interface Tally {
  readonly matched: number;
  readonly changed: number;
  /** Claims that were skipped because they changed concurrently. */
  readonly skipped: number;
}

export const emptyTally: Tally = { matched: 0, changed: 0, skipped: 0 };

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

interface FilterJob {
  readonly tenant: string;
  readonly filter: Filter;
  readonly states: readonly State[];
  readonly action: BulkActionName;
  readonly reason: string;
  readonly dryRun: boolean;
}

/** Applies the action to every claim that matches the filter, reporting progress after each page. */
export async function applyToFilter(
  admin: Admin,
  job: FilterJob,
  signal: AbortSignal,
  progress: (tally: Tally, scanned: number) => void,
): Promise<Tally> {
  let tally = emptyTally;
  let scanned = 0;
  let pageToken = "";
  do {
    const page = await admin.resolveClaims(
      {
        tenant: job.tenant,
        ...toRequest(job.filter),
        states: [...job.states],
        action: bulkActions[job.action],
        ...completionFor(job.action),
        reason: job.reason,
        dryRun: job.dryRun,
        pageToken,
      },
      { signal },
    );
    tally = {
      matched: tally.matched + page.matched,
      changed: tally.changed + page.changed,
      skipped: tally.skipped + page.movedOn,
    };
    scanned += page.scanned;
    progress(tally, scanned);
    pageToken = page.nextPageToken;
  } while (pageToken !== "");
  return tally;
}

interface SelectionJob {
  readonly tenant: string;
  readonly claims: readonly ClaimRecord[];
  readonly action: BulkActionName;
  readonly reason: string;
}

/** Applies the action to each selected claim, skipping claims that changed after they were selected. */
export async function applyToSelection(
  admin: Admin,
  job: SelectionJob,
  signal: AbortSignal,
  progress: (tally: Tally) => void,
): Promise<Tally> {
  let tally: Tally = { ...emptyTally, matched: job.claims.length };
  for (const claim of job.claims) {
    const request = {
      tenant: job.tenant,
      consumer: claim.consumer,
      eventId: claim.eventId,
      expectedFence: claim.fence,
      expectedState: claim.state,
      reason: job.reason,
    };
    try {
      const resolution = job.action === "retry" ? Resolution.RETRY : Resolution.COMPLETE;
      await (job.action === "forget"
        ? admin.forgetClaim(request, { signal })
        : admin.resolveClaim({ ...request, resolution, ...completionFor(job.action) }, { signal }));
      tally = { ...tally, changed: tally.changed + 1 };
    } catch (err) {
      const { code } = ConnectError.from(err);
      if (code !== Code.FailedPrecondition && code !== Code.Aborted && code !== Code.NotFound) throw err;
      tally = { ...tally, skipped: tally.skipped + 1 };
    }
    progress(tally);
  }
  return tally;
}

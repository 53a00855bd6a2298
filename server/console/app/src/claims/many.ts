import { type Client, Code, ConnectError } from "@connectrpc/connect";
import { BulkAction, type ClaimAdminService, Resolution } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord, State } from "../gen/warifu/v1/claim_pb";
import { asked, type Filter } from "./filter";

/** What is done to many claims. */
export type BulkDeed = "retry" | "forget";

/** What many claims came to. */
export interface Tally {
  readonly matched: number;
  readonly changed: number;
  /** Claims that somebody else changed meanwhile, which were left alone. */
  readonly movedOn: number;
}

export const nothing: Tally = { matched: 0, changed: 0, movedOn: 0 };

/** The states that a deed is for: what works still is left alone. */
export function statesFor(deed: BulkDeed, filter: Filter, of: (deed: BulkDeed) => readonly State[]): readonly State[] {
  // Only what is completed has an outcome.
  const possible = of(deed).filter((state) => filter.outcomes.length === 0 || state === State.COMPLETED);
  return filter.states.length === 0 ? possible : filter.states.filter((state) => possible.includes(state));
}

type Admin = Client<typeof ClaimAdminService>;

interface ByFilter {
  readonly tenant: string;
  readonly filter: Filter;
  readonly states: readonly State[];
  readonly deed: BulkDeed;
  readonly reason: string;
  readonly dryRun: boolean;
}

/** Goes through all pages that match, and tells after each how far it is. */
export async function byFilter(
  admin: Admin,
  what: ByFilter,
  signal: AbortSignal,
  progress: (tally: Tally) => void,
): Promise<Tally> {
  let tally = nothing;
  let pageToken = "";
  do {
    const page = await admin.resolveClaims(
      {
        tenant: what.tenant,
        ...asked(what.filter),
        states: [...what.states],
        action: what.deed === "retry" ? BulkAction.RETRY : BulkAction.FORGET,
        reason: what.reason,
        dryRun: what.dryRun,
        pageToken,
      },
      { signal },
    );
    tally = {
      matched: tally.matched + page.matched,
      changed: tally.changed + page.changed,
      movedOn: tally.movedOn + page.movedOn,
    };
    progress(tally);
    pageToken = page.nextPageToken;
  } while (pageToken !== "");
  return tally;
}

interface Chosen {
  readonly tenant: string;
  readonly claims: readonly ClaimRecord[];
  readonly deed: BulkDeed;
  readonly reason: string;
}

/** Does it to each claim that was chosen, as it was looked at. */
export async function toChosen(
  admin: Admin,
  what: Chosen,
  signal: AbortSignal,
  progress: (tally: Tally) => void,
): Promise<Tally> {
  let tally: Tally = { ...nothing, matched: what.claims.length };
  for (const claim of what.claims) {
    const about = {
      tenant: what.tenant,
      consumer: claim.consumer,
      eventId: claim.eventId,
      expectedFence: claim.fence,
      expectedState: claim.state,
      reason: what.reason,
    };
    try {
      await (what.deed === "retry"
        ? admin.resolveClaim({ ...about, resolution: Resolution.RETRY }, { signal })
        : admin.forgetClaim(about, { signal }));
      tally = { ...tally, changed: tally.changed + 1 };
    } catch (err) {
      const { code } = ConnectError.from(err);
      if (code !== Code.FailedPrecondition && code !== Code.Aborted && code !== Code.NotFound) throw err;
      tally = { ...tally, movedOn: tally.movedOn + 1 };
    }
    progress(tally);
  }
  return tally;
}

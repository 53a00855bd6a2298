/**
 * What becomes of claims where nobody can be asked, and of the grants that come of it:
 * the seam between the calls of a client and failing open.
 */

import type { Claim, ProtectedGrant, Stored, UnprotectedGrant, WarifuEvent } from "../api/event.js";
import type { Failure, Try } from "../transport/errors.js";
import type { Attempt, Draft } from "../transport/request.js";
import type { Scope } from "../runtime/call-scope.js";
import type { UnprotectedStats } from "../api/settlement.js";

/** Failing open, as the calls of a client see it. */
export interface FailOpen {
  /** Asks the server, or answers in its place. An attempt that is `closed` never runs unprotected. */
  decide(scope: Scope, event: WarifuEvent, attempt: Attempt, record: Draft | undefined): Promise<Try<Claim>>;
  /** A grant ended: it completed with this, or otherwise (undefined), or nothing more can be done with it. */
  ended(grant: ProtectedGrant, stored: Stored | undefined): void;
  /** The server acknowledged the release of a grant. */
  released(grant: ProtectedGrant): void;
  /** A grant's lease has a new end. */
  extended(grant: ProtectedGrant): void;
  /** Journals that an unprotected effect finished, and what is stored of it once it is reconciled. */
  complete(grant: UnprotectedGrant, draft: Try<Draft>): Promise<Try<Stored>>;
  /** Journals that nothing happened under an unprotected grant. */
  release(grant: UnprotectedGrant): Promise<Failure | undefined>;
  /** The handler of an unprotected grant ended, and nobody knows how far it came. */
  endUnknown(grant: UnprotectedGrant): void;
  stats(): UnprotectedStats;
  /** Tries to reconcile what is journaled. Throws a WarifuError where some of it remains. */
  close(): Promise<void>;
}

/** The results ("settlements") of reconciling unprotected runs. */

import type * as pb from "../gen/warifu/v1/claim_pb.js";
import { settlementNames } from "../gen/warifu/v1/claim_wire.js";
import type { WarifuError } from "./error.js";
import type { State } from "./event.js";

/**
 * The result of reconciling an unprotected run with the server.
 *
 * - NOT_SETTLED: the server rejected the run permanently, and the client dropped it.
 * - COMPLETED: the server had granted the run's own attempt, and has now completed it.
 * - UNCHANGED: the server already knew of the run, or the event was deliberately forgotten.
 * - RECORDED: the server had no record of the event, and has now completed it.
 * - RAN_TWICE: another attempt completed the same content, so the effect happened twice.
 * - CONFLICT: another attempt completed different content under this event ID.
 * - MAY_RUN_TWICE: another attempt holds the event, and may have run or may still run.
 * - CANNOT_TELL: the run is older than the retention.
 * - UNKNOWN_RUN: it is unknown whether the effect happened. The event is granted if it is redelivered.
 * - OTHER: a newer server returned a result that this client does not know.
 */
export type Settlement = Reconciled["settlement"];

/** An unprotected run after reconciliation. Switch on `settlement`. */
export type Reconciled = Settled | NotSettled;

interface RunInfo {
  readonly consumer: string;
  readonly eventId: string;
  readonly attemptId: string;
  /** True if the effect finished, and false if that is unknown. */
  readonly ran: boolean;
  /** When the run was allowed to start, by this machine's clock. */
  readonly at: Date;
}

/** A run that the server has reconciled. */
export interface Settled extends RunInfo {
  readonly settlement: Exclude<keyof typeof pb.Settlement, "UNSPECIFIED" | "RELEASED"> | "OTHER";
  /** The event's current state. */
  readonly state: State;
  /** The ID of the finding that an operator should review, or empty if there is none. */
  readonly findingId: string;
}

/** A run that the server rejected permanently. */
export interface NotSettled extends RunInfo {
  readonly settlement: "NOT_SETTLED";
  /** The server's error. */
  readonly error: WarifuError;
}

export function settlementOf(s: pb.Settlement): Settled["settlement"] {
  const name = settlementNames[s];
  return name === undefined || name === "RELEASED" ? "OTHER" : name; // only abandoned attempts get RELEASED
}

/** Statistics on a client's unprotected runs. */
export interface UnprotectedStats {
  /** The number of runs in flight. */
  readonly open: number;
  /** The number of finished runs that await reconciliation. */
  readonly waiting: number;
  /** When the oldest waiting run started. */
  readonly oldest: Date | undefined;
  /** The size of the journal's entries, at most `bytesMax`. */
  readonly bytes: number;
  readonly bytesMax: number;
  /** The number of runs that did not start because the journal was full or failed. */
  readonly refused: number;
  /** True if the journal is closed or its last write failed. */
  readonly broken: boolean;
  /** The number of reconciled runs, by result. */
  readonly settled: Readonly<Partial<Record<Settlement, number>>>;
}

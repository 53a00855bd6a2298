/** Records events and applies their effect, both inside an open transaction. A single event is a list of one. */

import type { Completion, Stored } from "../api/event.js";
import { type Admission, type Decision, type Entry, admit, insert, keysOf } from "./admission.js";
import { digestsMatch } from "./columns.js";
import { undoTimeoutMs } from "./commit-guard.js";
import { withTimeout } from "./deadline.js";
import type { QueryFn } from "./driver.js";
import { allowCommit, forbidCommit, savepoint } from "./queries.js";
import {
  completionColumns, completionValues, dateOf, duplicateOf, isBareSuccess, notAccepted, rowReader, storedOf,
} from "./record.js";
import { classifyHandlerError, sqlState } from "./retry.js";
import type { Session, TxHandler } from "./session.js";
import { TransactionControlError, withoutTransactionControl } from "./transaction-control.js";

/** Runs the handler for the fresh entries, and returns a valid completion for each. An error undoes records and writes. */
export type Effect<E extends Entry> = (admission: Admission<E>, run: HandlerRun) => Promise<readonly Completion[]>;

/** Applies the effect if some entries are new, and returns a decision for each entry. */
export async function applyEvents<E extends Entry>(
  session: Session,
  entries: readonly E[],
  effect: Effect<E>,
): Promise<Map<E, Decision>> {
  const run = new HandlerRun(session);
  try {
    const admission = await admit(session, entries);
    if (admission.fresh.length === 0) return admission.decided;
    await applyFresh(session, admission, effect, run).catch(async (error: unknown) => {
      if (!(error instanceof TransactionControlError)) await markInDoubtIfTxEnded(session, admission, error);
      throw error;
    });
    return admission.decided;
  } catch (error) {
    try {
      await session.undo(run.inSavepoint);
    } catch (undoError) {
      throw new AggregateError([error, undoError], String(undoError instanceof Error ? undoError.message : undoError));
    }
    throw error;
  }
}

/** One run of a handler, and the checks around it. */
export class HandlerRun {
  /** True while the savepoint around the handler exists. */
  inSavepoint = false;
  /** Throws if a query that the handler did not await has used `tx` since it ended. */
  checkLateQueries: () => void = () => undefined;
  #probe: Promise<unknown> | undefined;

  constructor(private readonly session: Session) {}

  async call<T>(handler: TxHandler<T>): Promise<T> {
    const { session } = this;
    if (!session.settings.keepRejectedWrites && session.onRollbackToSavepoint !== undefined) {
      await session.query(savepoint.set);
      this.inSavepoint = true;
    }
    const handling = withoutTransactionControl(session.tx, (proxy) => session.invoke((tx) => handler(tx, session.signal), proxy));
    const { result, check } = await handling.catch(async (error: unknown) => {
      await this.classify(error);
      throw error;
    });
    if (session.ended()) throw new Error("inbox: the handler ended the transaction; its effect may be partly committed");
    this.checkLateQueries = check;
    return result;
  }

  /** Lets `isRetryable` tell whether an error of the handler allows retrying the transaction. */
  classify(error: unknown): Promise<void> {
    const { tx, settings } = this.session;
    const probe = (): Promise<unknown> => withTimeout(tx.query(settings.statements.clock), undoTimeoutMs, "check the connection");
    return classifyHandlerError(error, () => (this.#probe ??= probe()));
  }

  /**
   * Whether an SQL error has aborted the transaction. It throws if the connection is lost, which a handler can mistake for
   * a reason to reject its event.
   */
  isAborted(): Promise<boolean> {
    return this.session.query(this.session.settings.statements.clock).then(() => false, (error: unknown) => {
      if (sqlState(error) !== "25P02") throw error;
      return true;
    });
  }
}

async function applyFresh<E extends Entry>(
  session: Session,
  admission: Admission<E>,
  effect: Effect<E>,
  run: HandlerRun,
): Promise<void> {
  const { fresh, succeeded, began } = admission;
  if (succeeded) await session.query(forbidCommit);
  const completions = await effect(admission, run);
  if (run.inSavepoint) await session.query(savepoint.release);
  run.inSavepoint = false;
  const outcomes = fresh.map((entry, i) => {
    const completion = completions[i];
    if (completion === undefined) throw new Error("inbox: an event has no completion");
    return { entry, stored: storedOf(completion, session.settings.maxBody, began) };
  });
  const changed = succeeded ? outcomes.filter(({ stored }) => !isBareSuccess(stored)) : outcomes;
  const complete = await store(session, changed, succeeded);
  if (complete && succeeded) await session.query(allowCommit).catch(noteMissingCursor);
  run.checkLateQueries();
  if (!complete) throw new Error(missingRecord);
  decide(outcomes, admission);
}

interface Outcome<E> {
  readonly entry: E;
  readonly stored: Stored;
}

/** Decides the fresh entries and their copies. */
function decide<E extends Entry>(outcomes: readonly Outcome<E>[], { copies, decided }: Admission<E>): void {
  for (const { entry, stored } of outcomes) {
    decided.set(entry, { decision: "GRANTED", accepted: true, stored, expiresAt: undefined });
  }
  if (copies.length === 0) return;
  const byKey = new Map(outcomes.map((outcome) => [outcome.entry.key, outcome]));
  for (const copy of copies) {
    const first = byKey.get(copy.key);
    const matches = first !== undefined && digestsMatch(first.entry.digests, copy.event.digests ?? []);
    decided.set(copy, matches ? duplicateOf(first.stored) : { decision: "MISMATCH", ...notAccepted });
  }
}

const missingRecord =
  "inbox: cannot store the outcome: the record is missing; the handler ended the transaction or rolled back to an earlier savepoint";

/** Returns false if a record is missing. */
async function store(session: Session, outcomes: readonly Outcome<Entry>[], succeeded: boolean): Promise<boolean> {
  const [first] = outcomes;
  if (first === undefined) return true;
  const { complete, completeOne } = session.settings.statements;
  if (outcomes.length === 1 && !succeeded) {
    return (await session.query(completeOne, [first.entry.key, ...completionValues(first.stored)])).rowCount === 1;
  }
  const keys = keysOf(outcomes.map(({ entry }) => entry));
  const columns = completionColumns(outcomes.map(({ stored }) => stored));
  const { rowCount } = await session.query(complete, [keys, ...columns, succeeded ? "1" : "0"]);
  return rowCount === outcomes.length;
}

/** The cursor that forbids a commit is gone, and so is the transaction that declared it. */
class TxEndedError extends Error {}

function noteMissingCursor(error: unknown): never {
  throw sqlState(error) === "34000" ? new TxEndedError(missingRecord) : error;
}

/**
 * Puts the events in doubt, by inserting records without an outcome, if the handler ended the transaction. The proxy
 * `tx` blocks COMMIT and ROLLBACK, but a handler can still send them on the underlying connection.
 */
async function markInDoubtIfTxEnded(session: Session, { fresh, began }: Admission<Entry>, error: unknown): Promise<void> {
  const query: QueryFn = (text, values) => withTimeout(session.tx.query(text, values), undoTimeoutMs, "put the event in doubt");
  if (!session.ended()) {
    if (!(error instanceof TxEndedError) && !(await hasOtherTx(session, began, query))) return;
    await query("ROLLBACK"); // the handler may have begun another transaction
  }
  await insert(session, fresh, false, query);
}

/** For a driver that reports no status. now() is constant within a transaction, so a different time means that it has ended. */
async function hasOtherTx({ tx, signal, settings }: Session, began: Date, query: QueryFn): Promise<boolean> {
  if (tx.getTransactionStatus !== undefined || signal.aborted) return false;
  const now = await query(settings.statements.clock).then(({ rows }) => dateOf(rowReader(rows[0])("now_ms")), () => began);
  return now.getTime() !== began.getTime();
}

/** Runs events in a new transaction, and retries after transient database errors. */

import { backoff, sleep } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import type { InboxHandler, InboxResult } from "./apply.js";
import { type Decision, type Entry, entryOf, keysOf } from "./admission.js";
import { applyEvent, checkHandler, resultOf } from "./apply.js";
import { cancelStatement, checkCancellable } from "./cancel.js";
import type { Answer, ConnectionPool, PooledClient, QueryFn } from "./driver.js";
import { isExecutor } from "./database.js";
import type { Executor } from "./executor.js";
import { readBack, transactThrough } from "./executor-transaction.js";
import { DeadlineError, endTimeoutMs, supervise, withTimeout, abortError, throwIfAborted, unlessAborted } from "./deadline.js";
import { isTxEnded } from "./driver.js";
import type { Settings } from "./config.js";
import { rowReader } from "./record.js";
import { type SecondRound, inRounds } from "./rejection.js";
import { CommitError, isRejectedCommit, isRetryable } from "./retry.js";
import type { Session } from "./session.js";
import { messageOf } from "../encoding/text.js";

/** Bounds of the exponential backoff between transactions, which has full jitter. No locks are held during it. */
const retryDelayBaseMs = 4;
const retryDelayMaxMs = 500;

export type Pool = ConnectionPool | Executor<object>;

export interface RunContext {
  readonly settings: Settings;
  readonly tenant: string;
  readonly signal: AbortSignal | undefined;
}

/** Implements `Inbox.run`. */
export async function runEvent(
  pool: Pool,
  run: RunContext,
  event: WarifuEvent,
  handler: InboxHandler<object>,
): Promise<InboxResult> {
  const entry = entryOf(run.tenant, event);
  checkHandler(handler);
  const round = (second?: SecondRound): Promise<Map<Entry, Decision>> =>
    commitEvents(pool, { ...run, settings: second?.settings ?? run.settings }, (session) =>
      applyEvent(session, entry, second?.handler ?? handler));
  return resultOf(await retry(run, true, () => inRounds(run.settings, round)));
}

/** Runs the SDK's own statements in one transaction, and commits unless `work` throws. */
export function runStatements<T>(pool: Pool, signal: AbortSignal | undefined, work: (query: QueryFn) => Promise<T>): Promise<T> {
  if (isExecutor(pool)) return transactThrough(pool, signal, ({ query }) => work(query));
  return transact(pool, signal, async (connection) => {
    const result = await work((text, values) => connection.query(text, values));
    await connection.commit();
    return result;
  });
}

/** Retries after transient errors. After a commit with an unknown outcome, it retries only if `idempotent` is set. */
export async function retry<T>(run: Omit<RunContext, "tenant">, idempotent: boolean, transaction: () => Promise<T>): Promise<T> {
  let maybeCommitted = false;
  for (let attempt = 1; ; attempt++) {
    try {
      return await transaction();
    } catch (error) {
      const uncertain = error instanceof CommitError;
      maybeCommitted ||= uncertain;
      if (!uncertain && !isRetryable(error)) throw error;
      if (attempt >= run.settings.attempts || (uncertain && !idempotent)) {
        throw gaveUpError(attempt, maybeCommitted, uncertain ? error.reason : error);
      }
      const pauseMs = Math.ceil(Math.random() * backoff(retryDelayBaseMs, retryDelayMaxMs, attempt));
      if (!(await sleep(pauseMs, run.signal)) && run.signal !== undefined) throw abortError(run.signal, !maybeCommitted);
    }
  }
}

function gaveUpError(transactions: number, maybeCommitted: boolean, cause: unknown): WarifuError {
  const detail = `gave up after ${String(transactions)} transactions: ${messageOf(cause)}`;
  return new WarifuError({ op: "inbox", kind: "UNAVAILABLE", detail, notApplied: !maybeCommitted, cause });
}

/** Runs `work` in a transaction, and rolls back unless `work` commits. */
export async function transact<T>(
  pool: ConnectionPool,
  signal: AbortSignal | undefined,
  work: (connection: Connection) => Promise<T>,
): Promise<T> {
  const connection = new Connection(await connect(pool, signal), signal);
  try {
    checkCancellable(pool, connection.client);
    await connection.query("BEGIN");
    return await work(connection);
  } finally {
    await connection.release();
  }
}

type Apply<E extends Entry> = (session: Session) => Promise<Map<E, Decision>>;

/** Runs `apply` in one transaction. The decisions that it returns are committed. */
export function commitEvents<E extends Entry>(pool: Pool, run: RunContext, apply: Apply<E>): Promise<Map<E, Decision>> {
  return isExecutor(pool) ? commitThrough(pool, run, apply) : commitOn(pool, run, apply);
}

function commitOn<E extends Entry>(pool: ConnectionPool, run: RunContext, apply: Apply<E>): Promise<Map<E, Decision>> {
  return transact(pool, run.signal, async (connection) => {
    const decisions = await apply({
      ...run,
      invoke: (handler, proxy) => connection.supervise(handler(proxy)),
      tx: connection.client,
      query: (text, values) => connection.query(text, values),
      ended: () => isTxEnded(connection.client),
      undo: () => Promise.resolve(), // `transact` rolls back or closes the connection
      onStandby: () => {
        connection.synchronous = true;
      },
      signal: run.signal ?? new AbortController().signal,
    });
    if ([...decisions.values()].some(({ accepted }) => accepted)) await connection.commit();
    return decisions;
  });
}

async function commitThrough<E extends Entry>(
  executor: Executor<object>,
  run: RunContext,
  apply: Apply<E>,
): Promise<Map<E, Decision>> {
  const decisions = await transactThrough(executor, run.signal, ({ tx, client, query }) =>
    apply({
      ...run,
      invoke: (handler) => supervise(handler(tx), run.signal),
      tx: client,
      query,
      ended: () => false,
      undo: () => Promise.resolve(), // the library rolls back
      signal: run.signal ?? new AbortController().signal,
    }));
  await confirmCommit(executor, run.settings, decisions);
  return decisions;
}

/**
 * Reads the new records back. If a query that the handler did not await fails just before the COMMIT, PostgreSQL rolls back
 * instead, and the libraries still report success.
 */
async function confirmCommit(
  executor: Executor<object>,
  settings: Settings,
  decisions: ReadonlyMap<Entry, Decision>,
): Promise<void> {
  const granted = [...decisions].flatMap(([entry, result]) => (result.decision === "GRANTED" ? [{ entry, ...result }] : []));
  if (granted[0] === undefined) return;
  const values = [keysOf(granted.map(({ entry }) => entry)), String(granted[0].stored.completedAt?.getTime())];
  const rows = await readBack(executor, settings.statements.recorded, values);
  if (Number(rowReader(rows[0])("records")) === granted.length) return;
  throw new CommitError(new Error("inbox: the database rolled back instead of committing; await every query"));
}

/** Acquires a connection. One that arrives after the signal has aborted is released. */
function connect(pool: ConnectionPool, signal: AbortSignal | undefined): Promise<PooledClient> {
  throwIfAborted(signal);
  const connecting = pool.connect();
  return unlessAborted(connecting, signal, () => {
    connecting.then(
      (client) => {
        client.release();
      },
      () => undefined,
    );
  });
}

/** Adds node-postgres's "notice" event, which `PooledClient` does not declare. */
interface Notices {
  on?(event: string, listener: (notice: object) => void): unknown;
  off?(event: string, listener: (notice: object) => void): unknown;
}

/** A pooled connection for the duration of one transaction. */
class Connection {
  /** A statement or handler may still be running, so the connection cannot be reused. */
  private abandoned = false;
  private state: "open" | "committing" | "committed" = "open";
  /** The database has a synchronous standby. */
  synchronous = false;

  constructor(
    readonly client: PooledClient,
    private readonly signal: AbortSignal | undefined,
  ) {
    // A connection that breaks between statements emits "error", which crashes the process if there is no listener.
    client.on?.("error", ignore);
  }

  async query(text: string, values?: unknown[]): Promise<Answer> {
    throwIfAborted(this.signal);
    return unlessAborted(this.client.query(text, values), this.signal, () => {
      this.abandoned = true;
    });
  }

  /** Waits for a handler, but abandons one that ignores the signal. */
  supervise<T>(handling: T | Promise<T>): Promise<T> {
    return supervise(handling, this.signal, () => (this.abandoned = true));
  }

  async commit(): Promise<void> {
    // If COMMIT's wait for the standby is cancelled, PostgreSQL still reports success, with only a warning. Make sure
    // that warnings reach this client.
    if (this.synchronous) await this.query("SET LOCAL client_min_messages = warning");
    throwIfAborted(this.signal);
    const warnings: unknown[] = [];
    const listen = (notice: object): void => {
      // Match the server function that raised the warning, because its SQLSTATE is generic and its text is localized.
      if ("routine" in notice && notice.routine === "SyncRepWaitForLSN") warnings.push(notice);
    };
    const events: Notices = this.client;
    events.on?.("notice", listen);
    let result: Answer;
    this.state = "committing";
    try {
      result = await withTimeout(this.client.query("COMMIT"), endTimeoutMs, "commit");
    } catch (error) {
      this.abandoned = error instanceof DeadlineError; // a ROLLBACK would queue behind the stuck COMMIT
      throw isRejectedCommit(error) ? error : new CommitError(error);
    } finally {
      events.off?.("notice", listen);
    }
    if (warnings.length > 0) {
      throw new CommitError(new Error("inbox: the synchronous standby has not confirmed the commit", { cause: warnings[0] }));
    }
    // A COMMIT of an aborted transaction returns the tag ROLLBACK instead of an error.
    if (result.command !== "COMMIT") throw new CommitError(new Error("inbox: the database rolled back instead of committing"));
    this.state = "committed";
  }

  /** Rolls back if needed and returns the connection to the pool. Closes it if a transaction may still be open. */
  async release(): Promise<void> {
    let clean = this.state === "committed";
    if (!clean && !this.abandoned) {
      try {
        await withTimeout(this.client.query("ROLLBACK"), endTimeoutMs, "roll back");
        clean = true;
      } catch (error) {
        this.abandoned = error instanceof DeadlineError; // the handler left a statement running
      }
    }
    // Cancel a statement that is still running, except a COMMIT: once cancelled, it would succeed without the standby.
    if (this.abandoned && this.state === "open") await cancelStatement(this.client).catch(ignore);
    this.client.release(!clean);
    this.client.off?.("error", ignore);
  }
}

function ignore(): void {
  // A broken connection also fails its next statement, which reports the error.
}

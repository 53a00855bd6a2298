/** Whole transactions, run again where the database asks for that. */

import { onAbort } from "../runtime/abort.js";
import { backoff, sleep } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import type { InboxHandler, InboxResult } from "./apply.js";
import { applyEvent, checkCall } from "./apply.js";
import { cancelStatement } from "./cancel.js";
import type { Answer, ConnectionPool, PooledClient } from "./client.js";
import { DeadlineError, withTimeout, abortError, isTxEnded, throwIfAborted, unlessAborted } from "./client.js";
import { microseconds, type Settings } from "./config.js";
import { keyHash } from "./event.js";
import { rowReader } from "./record.js";
import { isRejectedCommit, isRetryable } from "./retry.js";
import { messageOf } from "../encoding/text.js";

/**
 * The pause before transaction n is run again is a random part of 2ⁿ times this, at most
 * the maximum. Nothing is locked meanwhile.
 */
const retryDelayBaseMs = 4;
const retryDelayMaxMs = 500;
/**
 * Bounds a COMMIT or ROLLBACK. Neither ends with the caller's signal: one that goes away
 * must not leave it open whether its work was committed.
 */
const endTimeoutMs = 10_000;
/** How long a cancelled handler has to return before it loses its connection. */
const abandonAfterMs = 250;

/** Whom a run is for. */
export interface RunCall {
  readonly settings: Settings;
  readonly tenant: string;
  readonly event: WarifuEvent;
  readonly handler: InboxHandler<PooledClient>;
  readonly signal: AbortSignal | undefined;
}

/** The one failure after which it is open what was done. */
class CommitError extends Error {
  constructor(readonly reason: unknown) {
    super("inbox: commit failed", { cause: reason });
  }
}

/** Runs transactions until one has ended as it should. */
export async function runEvent(pool: ConnectionPool, run: RunCall): Promise<InboxResult> {
  checkCall(run.event, run.handler);
  return retry(run, true, () => runOnce(pool, run));
}

/** Implements `addAttempts`. The row is the same as the Go SDK's. */
export async function countAttempt(pool: ConnectionPool, run: Omit<RunCall, "handler">, delta: number): Promise<number> {
  const { settings, tenant, signal, event: { id } } = run;
  const consumer = `${run.event.consumer}#attempts`; // no event's consumer can contain "#"
  const key = await keyHash(tenant, { consumer, id });
  const values = [key, tenant, consumer, id.replaceAll("\0", "\uFFFD"), String(delta), microseconds(settings.retentionMs)];
  return retry(run, false, () =>
    transact(pool, signal, async (connection) => {
      const { rows } = await connection.query(settings.statements.countAdd, values);
      const count = Number(rowReader(rows[0])("metadata"));
      if (count <= 0) await connection.query(settings.statements.countDelete, [key]);
      await connection.commit();
      return Math.max(count, 0);
    }),
  );
}

/** Only an idempotent transaction runs again after a commit whose outcome is unknown. */
async function retry<T>(run: Pick<RunCall, "settings" | "signal">, idempotent: boolean, transaction: () => Promise<T>): Promise<T> {
  let maybeCommitted = false; // an earlier commit may have been done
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

/** Runs one transaction, which is over when it returns or throws. */
async function transact<T>(
  pool: ConnectionPool,
  signal: AbortSignal | undefined,
  work: (connection: Connection) => Promise<T>,
): Promise<T> {
  const connection = new Connection(await connect(pool, signal), signal);
  try {
    await connection.query("BEGIN");
    return await work(connection);
  } finally {
    await connection.release();
  }
}

function runOnce(pool: ConnectionPool, run: RunCall): Promise<InboxResult> {
  return transact(pool, run.signal, async (connection) => {
    const result = await applyEvent({
      ...run,
      handler: (tx, signal) => connection.supervise(run.handler(tx, signal)),
      tx: connection.client,
      query: (text, values) => connection.query(text, values),
      ended: () => isTxEnded(connection.client),
      undo: () => Promise.resolve(), // it is rolled back below, or its connection is closed
      onStandby: () => {
        connection.synchronous = true;
      },
      signal: run.signal ?? new AbortController().signal,
    });
    if (result.accepted) await connection.commit();
    return result;
  });
}

/** A connection that comes after its caller has gone is given back. */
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

/** The events of a node-postgres client, of which `PooledClient` names only one. */
interface Notices {
  on?(event: string, listener: (notice: object) => void): unknown;
  off?(event: string, listener: (notice: object) => void): unknown;
}

/** A connection of a pool as long as one transaction takes. */
class Connection {
  /** A statement is under way that nobody waits for any more. */
  private abandoned = false;
  private state: "open" | "committing" | "committed" = "open";
  /** The database has a synchronous standby. */
  synchronous = false;

  constructor(
    readonly client: PooledClient,
    private readonly signal: AbortSignal | undefined,
  ) {
    // A connection that breaks between two statements says so by an event, which ends
    // the process where nobody listens. The next statement fails either way.
    client.on?.("error", ignore);
  }

  async query(text: string, values?: unknown[]): Promise<Answer> {
    throwIfAborted(this.signal);
    return unlessAborted(this.client.query(text, values), this.signal, () => {
      this.abandoned = true;
    });
  }

  /** Waits for a handler, but abandons one that ignores the signal. */
  async supervise<T>(handling: T | Promise<T>): Promise<T> {
    const { signal } = this;
    if (signal === undefined) return handling;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let startTimer = ignore;
    const abandoned = new Promise<never>((_, reject) => {
      startTimer = () => {
        timer = setTimeout(() => {
          this.abandoned = true;
          reject(abortError(signal, true));
        }, abandonAfterMs);
      };
    });
    if (signal.aborted) startTimer();
    const removeListener = onAbort(signal, startTimer);
    try {
      return await Promise.race([handling, abandoned]);
    } finally {
      removeListener();
      clearTimeout(timer);
    }
  }

  async commit(): Promise<void> {
    // A cancelled replication wait reports success. Its only sign is a warning.
    if (this.synchronous) await this.query("SET LOCAL client_min_messages = warning");
    throwIfAborted(this.signal);
    const warnings: unknown[] = [];
    const listen = (notice: object): void => {
      // The routine identifies it: its SQLSTATE is generic, and its text is translated.
      if ("routine" in notice && notice.routine === "SyncRepWaitForLSN") warnings.push(notice);
    };
    const events: Notices = this.client;
    events.on?.("notice", listen);
    let result: Answer;
    this.state = "committing";
    try {
      result = await withTimeout(this.client.query("COMMIT"), endTimeoutMs, "commit");
    } catch (error) {
      this.abandoned = error instanceof DeadlineError; // a ROLLBACK would queue behind it
      throw isRejectedCommit(error) ? error : new CommitError(error);
    } finally {
      events.off?.("notice", listen);
    }
    if (warnings.length > 0) {
      throw new CommitError(new Error("inbox: the synchronous standby has not confirmed the commit", { cause: warnings[0] }));
    }
    // So the database ends a transaction in which a statement has failed: without an error.
    if (result.command !== "COMMIT") throw new CommitError(new Error("inbox: the database rolled back instead of committing"));
    this.state = "committed";
  }

  /** Closes what may be in a transaction still. */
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
    // Cancelling a COMMIT would end its wait for the standby.
    if (this.abandoned && this.state === "open") await cancelStatement(this.client).catch(ignore);
    this.client.release(!clean);
    this.client.off?.("error", ignore);
  }
}

function ignore(): void {
  // The statement that fails because of it says so.
}

/** Whole transactions, run again where the database asks for that. */

import { backoff, sleep } from "../clock.js";
import { WarifuError } from "../error.js";
import type { WarifuEvent } from "../event.js";
import type { InboxHandler, InboxResult } from "./apply.js";
import { applyEvent, checkCall } from "./apply.js";
import type { Answer, ConnectionPool, PooledClient } from "./client.js";
import { Late, bounded, gone, isOutside, throwIfGone, unlessGone } from "./client.js";
import type { Settings } from "./config.js";
import { isRetryable } from "./retry.js";
import { messageOf } from "../text.js";

/**
 * The pause before transaction n is run again is a random part of 2ⁿ times this, at most
 * the maximum. Nothing is locked meanwhile.
 */
const backOffMs = 4;
const backOffMaxMs = 500;
/**
 * Bounds a COMMIT or ROLLBACK. Neither ends with the caller's signal: one that goes away
 * must not leave it open whether its work was committed.
 */
const endTimeoutMs = 10_000;

/** Whom a run is for. */
export interface Run {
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
export async function runEvent(pool: ConnectionPool, run: Run): Promise<InboxResult> {
  checkCall(run.event, run.handler);
  let open = false; // an earlier commit may have been done
  for (let attempt = 1; ; attempt++) {
    try {
      return await once(pool, run);
    } catch (error) {
      const uncertain = error instanceof CommitError;
      open ||= uncertain;
      if (!uncertain && !isRetryable(error)) throw error;
      if (attempt >= run.settings.attempts) throw givenUp(attempt, open, uncertain ? error.reason : error);
      const pauseMs = Math.ceil(Math.random() * backoff(backOffMs, backOffMaxMs, attempt));
      if (!(await sleep(pauseMs, run.signal)) && run.signal !== undefined) throw gone(run.signal, !open);
    }
  }
}

function givenUp(transactions: number, open: boolean, cause: unknown): WarifuError {
  const detail = `gave up after ${String(transactions)} transactions: ${messageOf(cause)}`;
  return new WarifuError({ op: "inbox", kind: "UNAVAILABLE", detail, notApplied: !open, cause });
}

/** Runs one transaction, which is over when it returns or throws. */
async function once(pool: ConnectionPool, run: Run): Promise<InboxResult> {
  const connection = new Connection(await connect(pool, run.signal), run.signal);
  let committed = false;
  try {
    await connection.ask("BEGIN");
    const result = await applyEvent({
      ...run,
      tx: connection.client,
      ask: (text, values) => connection.ask(text, values),
      ended: () => isOutside(connection.client),
      undo: () => Promise.resolve(), // it is rolled back below, or its connection is closed
      onStandby: () => {
        connection.synchronous = true;
      },
      signal: run.signal ?? new AbortController().signal,
    });
    if (result.accepted) await connection.commit();
    committed = result.accepted;
    return result;
  } finally {
    await connection.giveBack(committed);
  }
}

/** A connection that comes after its caller has gone is given back. */
function connect(pool: ConnectionPool, signal: AbortSignal | undefined): Promise<PooledClient> {
  throwIfGone(signal);
  const connecting = pool.connect();
  return unlessGone(connecting, signal, () => {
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

  async ask(text: string, values?: unknown[]): Promise<Answer> {
    throwIfGone(this.signal);
    return unlessGone(this.client.query(text, values), this.signal, () => {
      this.abandoned = true;
    });
  }

  async commit(): Promise<void> {
    // A cancelled replication wait reports success. Its only sign is a warning.
    if (this.synchronous) await this.ask("SET LOCAL client_min_messages = warning");
    throwIfGone(this.signal);
    const warnings: unknown[] = [];
    const listen = (notice: object): void => {
      // The routine identifies it: its SQLSTATE is generic, and its text is translated.
      if ("routine" in notice && notice.routine === "SyncRepWaitForLSN") warnings.push(notice);
    };
    const events: Notices = this.client;
    events.on?.("notice", listen);
    let answer: Answer;
    try {
      answer = await bounded(this.client.query("COMMIT"), endTimeoutMs, "commit");
    } catch (error) {
      this.abandoned = error instanceof Late; // a ROLLBACK would queue behind it
      throw new CommitError(error);
    } finally {
      events.off?.("notice", listen);
    }
    if (warnings.length > 0) {
      throw new CommitError(new Error("inbox: the synchronous standby has not confirmed the commit", { cause: warnings[0] }));
    }
    // So the database ends a transaction in which a statement has failed: without an error.
    if (answer.command !== "COMMIT") throw new CommitError(new Error("inbox: the database rolled back instead of committing"));
  }

  /** Closes what may be in a transaction still. */
  async giveBack(committed: boolean): Promise<void> {
    let clean = committed;
    if (!committed && !this.abandoned) {
      clean = await bounded(this.client.query("ROLLBACK"), endTimeoutMs, "roll back").then(
        () => true,
        () => false, // its error says nothing that matters: it is not committed
      );
    }
    this.client.release(!clean);
    this.client.off?.("error", ignore);
  }
}

function ignore(): void {
  // The statement that fails because of it says so.
}

/** How a lease is kept. */

import { onAbort } from "./abort.js";
import { alarm, leaseClock, sleep } from "./clock.js";
import { WarifuError } from "./error.js";
import type { Completion, ProtectedGrant } from "./event.js";
import { Failure, type Try } from "./failure.js";
import type { Logger } from "./options.js";

/** The next extension is sent when a third of what is left has passed, give or take `beatJitter` of it. */
const beatShare = 3;
const beatJitter = 0.2;
/** Keeps heartbeats apart when a lease cannot be lengthened further. */
const beatMinMs = 100;
/** The signal is aborted a tenth of the lease, at most a second, before the lease ends. */
const marginShare = 10;
const marginMaxMs = 1000;

/** What a lease needs of its client. */
export interface Keeping {
  extend(grant: ProtectedGrant, leaseMs: number | undefined, signal: AbortSignal): Promise<Try<ProtectedGrant>>;
  readonly logger: Logger;
}

/**
 * Keeps the lease of one grant until it is stopped, and aborts `signal` when the lease is
 * lost. Heartbeats follow one another, none before the one ahead is answered. The end of
 * the lease is watched by a timer of its own, so that it is noticed also when heartbeats
 * hang; `alive` tells it too where a handler lets no timer run.
 */
export class Keeper {
  readonly #controller = new AbortController();
  readonly #beats = new AbortController();
  readonly #marginMs: number;
  #beating: Promise<void>;
  #stopAlarm: () => void = () => undefined;
  #stopped = false;
  #lost = false;
  #current: ProtectedGrant;

  readonly #client: Keeping;
  readonly #leaseMs: number | undefined;
  readonly #unheard: () => void;

  constructor(
    client: Keeping,
    grant: ProtectedGrant,
    leaseMs: number | undefined,
    outer: AbortSignal | undefined,
  ) {
    this.#client = client;
    this.#leaseMs = leaseMs;
    this.#current = grant;
    const leftMs = grant.leaseUntilMs - leaseClock();
    this.#marginMs = Math.max(0, Math.min(leftMs / marginShare, marginMaxMs));
    if (outer?.aborted === true) this.#controller.abort(outer.reason);
    // A handler may finish its work after its caller went away: the lease is kept until it
    // has ended.
    this.#unheard = onAbort(outer, () => {
      this.#controller.abort(outer?.reason);
    });
    this.#beating = Promise.resolve();
    // A grant that says no end, as JavaScript's callers may have made it, has no lease.
    if (!(leftMs > this.#marginMs)) this.#lose("its time ran out before it was extended");
    else {
      this.#watch();
      this.#beating = this.#beat(leftMs);
    }
  }

  /** Aborted when the lease is lost, and when the caller's signal is. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** The grant with the end of its lease as it is known. */
  get grant(): ProtectedGrant {
    return this.#current;
  }

  /** The lease is not over, as far as is known. */
  get alive(): boolean {
    return !this.#lost && leaseClock() < this.#current.leaseUntilMs - this.#marginMs;
  }

  /** Ends the heartbeats and waits for the last one: no extension may overtake what follows. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#silence();
    this.#unheard();
    await this.#beating;
  }

  #silence(): void {
    this.#stopAlarm();
    this.#beats.abort();
  }

  /** Sets the alarm for the end of the lease as it is known now. */
  #watch(): void {
    this.#stopAlarm();
    this.#stopAlarm = alarm(this.#current.leaseUntilMs - this.#marginMs, () => {
      this.#lose("its time ran out before it was extended");
    });
  }

  #lose(why: string, cause?: unknown): void {
    if (this.#stopped || this.#lost) return;
    this.#lost = true;
    this.#silence();
    const reason = new WarifuError({ op: "extend", kind: "LEASE_LOST", detail: why, notApplied: true, cause });
    this.#controller.abort(reason);
    this.#client.logger.warn("warifu: a lease is lost", { consumer: this.#current.consumer, error: reason });
  }

  /**
   * Extends the lease again and again. What fails is tried again in a third of what is
   * left, except that a lease the server calls stale is lost.
   */
  async #beat(leftMs: number): Promise<void> {
    const { signal } = this.#beats;
    let nextMs = nextBeat(leftMs);
    while (await sleep(nextMs, signal, true)) {
      const answer = await this.#client.extend(this.#current, this.#leaseMs, signal);
      if (!(answer instanceof Failure)) this.#current = answer;
      if (signal.aborted) return;
      if (!(answer instanceof Failure)) {
        this.#watch();
      } else if (answer.kind === "STALE") {
        this.#lose("it was taken over, or it ended", answer.error());
        return;
      } else {
        const fields = { consumer: this.#current.consumer, error: answer.error() };
        this.#client.logger.warn("warifu: a lease was not extended", fields);
      }
      nextMs = nextBeat(this.#current.leaseUntilMs - leaseClock());
    }
  }
}

function nextBeat(leftMs: number): number {
  return Math.max(beatMinMs, (leftMs / beatShare) * (1 + beatJitter * (2 * Math.random() - 1)));
}

/** What a lease does with its grant when it is ended. */
interface Ending {
  complete(grant: ProtectedGrant, completion: Completion): Promise<void>;
  release(grant: ProtectedGrant): Promise<void>;
}

/**
 * A grant whose lease is kept: made by `hold`, for callers that do not use `do`.
 *
 * `await using` stops the heartbeats at the end of the block. It completes nothing and
 * releases nothing: what was neither completed nor released is left to the consumer's
 * policy when the lease ends, because nobody knows how far the work came.
 */
export class Lease implements AsyncDisposable {
  readonly #keeper: Keeper;
  readonly #ending: Ending;

  /**
   * Only a client makes them.
   *
   * @internal
   */
  constructor(
    keeper: Keeper,
    ending: Ending,
  ) {
    this.#keeper = keeper;
    this.#ending = ending;
  }

  /** The grant with the end of its lease as it is known. */
  get grant(): ProtectedGrant {
    return this.#keeper.grant;
  }

  /** Pass it to your own resources and let them refuse a smaller one than they have seen. */
  get fence(): bigint {
    return this.#keeper.grant.fence;
  }

  /** Aborted when the lease is lost: stop, and change nothing more. */
  get signal(): AbortSignal {
    return this.#keeper.signal;
  }

  /**
   * The lease is not over, as far as is known. It is true to the clock also where the
   * program was too busy for its timers, and `signal` comes late.
   */
  get alive(): boolean {
    return this.#keeper.alive;
  }

  /** Stops the heartbeats and stores the outcome; throws as the client's `complete`. */
  async complete(completion: Completion = {}): Promise<void> {
    await this.#keeper.stop();
    await this.#ending.complete(this.#keeper.grant, completion);
  }

  /** Stops the heartbeats and gives the grant back: nothing has happened. Throws as the client's `release`. */
  async release(): Promise<void> {
    await this.#keeper.stop();
    await this.#ending.release(this.#keeper.grant);
  }

  /** Stops the heartbeats. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#keeper.stop();
  }
}

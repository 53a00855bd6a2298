/** How a lease is kept. */

import { onAbort } from "../runtime/abort.js";
import { alarm, leaseClock, sleep } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";
import type { Completion, ProtectedGrant } from "../api/event.js";
import { Failure, type Try } from "../transport/errors.js";
import type { Logger } from "../api/options.js";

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
    if (!(leftMs > this.#marginMs)) this.#lose("it expired before renewal");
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
      this.#lose("it expired before renewal");
    });
  }

  #lose(why: string, cause?: unknown): void {
    if (this.#stopped || this.#lost) return;
    this.#lost = true;
    this.#silence();
    const reason = new WarifuError({ op: "extend", kind: "LEASE_LOST", detail: why, notApplied: true, cause });
    this.#controller.abort(reason);
    this.#client.logger.warn("warifu: lease lost", { consumer: this.#current.consumer, error: reason });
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
        this.#lose("it expired or was taken over", answer.error());
        return;
      } else {
        const fields = { consumer: this.#current.consumer, error: answer.error() };
        this.#client.logger.warn("warifu: lease renewal failed", fields);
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
 * A grant whose lease is renewed in the background. `hold` returns one, for callers that do not use `do`.
 *
 * `await using` stops the renewals at the end of the block, but does not complete or release the grant. If you do
 * neither, the effect is unknown, and the consumer's policy applies when the lease expires.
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

  /** The grant, with the latest known lease expiry. */
  get grant(): ProtectedGrant {
    return this.#keeper.grant;
  }

  /** The fencing token. Have the resources that you write to reject a token lower than the highest that they have seen. */
  get fence(): bigint {
    return this.#keeper.grant.fence;
  }

  /** Aborts when the lease is lost. Stop and make no more changes. */
  get signal(): AbortSignal {
    return this.#keeper.signal;
  }

  /**
   * True if the lease has not expired, as far as the client knows. It reads the clock, so it is accurate even if a
   * blocked event loop delays `signal`.
   */
  get alive(): boolean {
    return this.#keeper.alive;
  }

  /** Stops the renewals and stores the outcome. It throws the same errors as `Client.complete`. */
  async complete(completion: Completion = {}): Promise<void> {
    await this.#keeper.stop();
    await this.#ending.complete(this.#keeper.grant, completion);
  }

  /**
   * Stops the renewals and releases the grant. Call it only if the attempt had no effect. It throws the same errors
   * as `Client.release`.
   */
  async release(): Promise<void> {
    await this.#keeper.stop();
    await this.#ending.release(this.#keeper.grant);
  }

  /** Stops the renewals. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#keeper.stop();
  }
}

/** How a lease is kept. */

import { onAbort } from "../runtime/abort.js";
import { alarm, leaseClock, sleep } from "../runtime/clock.js";
import { WarifuError } from "../api/error.js";
import type { Completion, ProtectedGrant } from "../api/event.js";
import { Failure, type Try } from "../transport/errors.js";
import type { Logger } from "../api/options.js";

/** The next extension is sent when a third of what is left has passed, give or take `beatJitter` of it. */
const renewalDivisor = 3;
const renewalJitter = 0.2;
/** Keeps heartbeats apart when a lease cannot be lengthened further. */
const renewalMinMs = 100;
/** The signal is aborted a tenth of the lease, at most a second, before the lease ends. */
const marginDivisor = 10;
const marginMaxMs = 1000;

/** What a lease needs of its client. */
export interface RenewalClient {
  extend(grant: ProtectedGrant, leaseMs: number | undefined, signal: AbortSignal): Promise<Try<ProtectedGrant>>;
  readonly logger: Logger;
}

/**
 * Keeps the lease of one grant until it is stopped, and aborts `signal` when the lease is
 * lost. Heartbeats follow one another, none before the one ahead is answered. The end of
 * the lease is watched by a timer of its own, so that it is noticed also when heartbeats
 * hang; `alive` tells it too where a handler lets no timer run.
 */
export class LeaseRenewer {
  readonly #controller = new AbortController();
  readonly #renewals = new AbortController();
  readonly #marginMs: number;
  #renewing: Promise<void>;
  #stopAlarm: () => void = () => undefined;
  #stopped = false;
  #lost = false;
  #current: ProtectedGrant;

  readonly #client: RenewalClient;
  readonly #leaseMs: number | undefined;
  readonly #unsubscribe: () => void;

  constructor(
    client: RenewalClient,
    grant: ProtectedGrant,
    leaseMs: number | undefined,
    outer: AbortSignal | undefined,
  ) {
    this.#client = client;
    this.#leaseMs = leaseMs;
    this.#current = grant;
    const leftMs = grant.leaseUntilMs - leaseClock();
    this.#marginMs = Math.max(0, Math.min(leftMs / marginDivisor, marginMaxMs));
    if (outer?.aborted === true) this.#controller.abort(outer.reason);
    // A handler may finish its work after its caller went away: the lease is kept until it
    // has ended.
    this.#unsubscribe = onAbort(outer, () => {
      this.#controller.abort(outer?.reason);
    });
    this.#renewing = Promise.resolve();
    // A grant that says no end, as JavaScript's callers may have made it, has no lease.
    if (!(leftMs > this.#marginMs)) this.#lose("it expired before renewal");
    else {
      this.#watchExpiry();
      this.#renewing = this.#renew(leftMs);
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
    this.#stopTimers();
    this.#unsubscribe();
    await this.#renewing;
  }

  #stopTimers(): void {
    this.#stopAlarm();
    this.#renewals.abort();
  }

  /** Sets the alarm for the end of the lease as it is known now. */
  #watchExpiry(): void {
    this.#stopAlarm();
    this.#stopAlarm = alarm(this.#current.leaseUntilMs - this.#marginMs, () => {
      this.#lose("it expired before renewal");
    });
  }

  #lose(detail: string, cause?: unknown): void {
    if (this.#stopped || this.#lost) return;
    this.#lost = true;
    this.#stopTimers();
    const reason = new WarifuError({ op: "extend", kind: "LEASE_LOST", detail: detail, notApplied: true, cause });
    this.#controller.abort(reason);
    this.#client.logger.warn("warifu: lease lost", { consumer: this.#current.consumer, error: reason });
  }

  /**
   * Extends the lease again and again. What fails is tried again in a third of what is
   * left, except that a lease the server calls stale is lost.
   */
  async #renew(leftMs: number): Promise<void> {
    const { signal } = this.#renewals;
    let nextMs = renewalDelay(leftMs);
    while (await sleep(nextMs, signal, true)) {
      const result = await this.#client.extend(this.#current, this.#leaseMs, signal);
      if (!(result instanceof Failure)) this.#current = result;
      if (signal.aborted) return;
      if (!(result instanceof Failure)) {
        this.#watchExpiry();
      } else if (result.kind === "STALE") {
        this.#lose("it expired or was taken over", result.error());
        return;
      } else {
        const fields = { consumer: this.#current.consumer, error: result.error() };
        this.#client.logger.warn("warifu: lease renewal failed", fields);
      }
      nextMs = renewalDelay(this.#current.leaseUntilMs - leaseClock());
    }
  }
}

function renewalDelay(leftMs: number): number {
  return Math.max(renewalMinMs, (leftMs / renewalDivisor) * (1 + renewalJitter * (2 * Math.random() - 1)));
}

/** What a lease does with its grant when it is ended. */
interface GrantActions {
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
  readonly #renewer: LeaseRenewer;
  readonly #actions: GrantActions;

  /**
   * Only a client makes them.
   *
   * @internal
   */
  constructor(
    renewer: LeaseRenewer,
    actions: GrantActions,
  ) {
    this.#renewer = renewer;
    this.#actions = actions;
  }

  /** The grant, with the latest known lease expiry. */
  get grant(): ProtectedGrant {
    return this.#renewer.grant;
  }

  /** The fencing token. Have the resources that you write to reject a token lower than the highest that they have seen. */
  get fence(): bigint {
    return this.#renewer.grant.fence;
  }

  /** Aborts when the lease is lost. Stop and make no more changes. */
  get signal(): AbortSignal {
    return this.#renewer.signal;
  }

  /**
   * True if the lease has not expired, as far as the client knows. It reads the clock, so it is accurate even if a
   * blocked event loop delays `signal`.
   */
  get alive(): boolean {
    return this.#renewer.alive;
  }

  /** Stops the renewals and stores the outcome. It throws the same errors as `Client.complete`. */
  async complete(completion: Completion = {}): Promise<void> {
    await this.#renewer.stop();
    await this.#actions.complete(this.#renewer.grant, completion);
  }

  /**
   * Stops the renewals and releases the grant. Call it only if the attempt had no effect. It throws the same errors
   * as `Client.release`.
   */
  async release(): Promise<void> {
    await this.#renewer.stop();
    await this.#actions.release(this.#renewer.grant);
  }

  /** Stops the renewals. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#renewer.stop();
  }
}

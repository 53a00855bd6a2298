/** Renews a grant's lease in the background. */

import { WarifuError } from "../api/error.js";
import type { Completion, ProtectedGrant } from "../api/event.js";
import type { CallRunner } from "../retry/retry.js";
import { checkOnRead, forwardAbort, stopChecking } from "../runtime/abort.js";
import { type Scope, unbounded } from "../runtime/call-scope.js";
import { alarm, leaseClock, sleep } from "../runtime/clock.js";
import { type Try, Failure } from "../transport/errors.js";
import type { RenewalGroup } from "./renewal-group.js";

/** A renewal is sent after a third of the remaining lease, with 20% jitter. */
const renewalDivisor = 3;
const renewalJitter = 0.2;
/** Prevents a busy loop when the lease cannot be extended further. */
const renewalMinMs = 100;
/** The lease counts as lost shortly before it expires. The margin is a tenth of the lease, and at most a second. */
const marginDivisor = 10;
const marginMaxMs = 1000;
/** The shortest lease that the server grants. */
const leaseMinMs = 1000;

export interface RenewalClient {
  extend(scope: Scope, grant: ProtectedGrant, leaseMs: number | undefined): Promise<Try<ProtectedGrant>>;
  readonly runner: Pick<CallRunner, "config" | "isShortLease">;
}

/**
 * Renews one lease until it is stopped, and aborts `signal` if the lease is lost. Only one call is in flight at a
 * time. From the first renewal on, a separate timer detects expiry, even if a renewal hangs.
 */
export class LeaseRenewer {
  readonly #controller = new AbortController();
  /** Most handlers end before the first renewal, so only that creates the controller and starts the loop. */
  #renewals: AbortController | undefined;
  #renewing: Promise<void> | undefined;
  readonly #marginMs: number;
  #stopAlarm: () => void = () => undefined;
  #handlerEnded = false;
  #lost = false;
  /** True if the server no longer lengthens the lease. */
  #atHoldMax = false;
  /** True from when a renewal is due until one succeeds. */
  #overdue = false;
  #current: ProtectedGrant;

  readonly #client: RenewalClient;
  readonly #leaseMs: number | undefined;
  readonly #unsubscribe: () => void;

  constructor(
    client: RenewalClient,
    grant: ProtectedGrant,
    leaseMs: number | undefined,
    outer: AbortSignal | undefined,
    untilMs = Infinity,
    group?: RenewalGroup,
  ) {
    this.#client = client;
    this.#leaseMs = leaseMs;
    this.#current = grant;
    const nowMs = leaseClock();
    const leftMs = grant.leaseUntilMs - nowMs;
    this.#marginMs = Math.max(0, Math.min(leftMs / marginDivisor, marginMaxMs));
    // Renewals continue after the caller cancels, because the handler may still finish its work.
    this.#unsubscribe = forwardAbort(outer, this.#controller);
    // The negation also catches NaN, which results from a grant without `leaseUntilMs`.
    if (!(leftMs > this.#marginMs)) this.#lose();
    else {
      const firstMs = renewalDelay(leftMs);
      const renew = (): void => {
        this.#renewing = this.#renew(firstMs, untilMs, group);
      };
      if (firstMs >= leftMs - this.#marginMs) this.#watchExpiry();
      else this.#stopAlarm = group?.alarm(nowMs + firstMs, renew) ?? alarm(nowMs + firstMs, renew);
    }
    // Reading `outer` lets it check its own clock. If not even the renewal's timer has run, the event loop is blocked.
    checkOnRead(this.signal, () => {
      if (outer?.aborted !== true && !this.alive) this.#lose(this.#overdue ? "" : "BLOCKED");
    });
  }

  /** Aborts when the lease is lost or the caller's signal aborts. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  get grant(): ProtectedGrant {
    return this.#current;
  }

  /** Whether the lease is still valid. It reads the clock, so it works even if a handler blocks the event loop. */
  get alive(): boolean {
    return !this.#lost && leaseClock() < this.#current.leaseUntilMs - this.#marginMs;
  }

  /** Stops the renewals and waits for the last one. */
  async stop(): Promise<void> {
    this.#endHandler();
    this.#stopTimers();
    await this.#renewing;
  }

  /**
   * Stops the renewals and calls `send`. A short lease is renewed until that ends. It could otherwise expire while the
   * completion waits for a frozen server, and a duplicate would be granted.
   */
  async complete<T>(send: () => Promise<T>): Promise<T> {
    if (this.#client.runner.isShortLease(this.#current)) {
      this.#endHandler();
      return send().finally(() => this.stop());
    }
    await this.stop();
    return send();
  }

  /** Gives the lease up, because another call has found it stale. */
  loseTo(cause: unknown): void {
    if (!this.#handlerEnded) this.#lose("", cause);
  }

  #endHandler(): void {
    this.#handlerEnded = true;
    this.#unsubscribe();
    stopChecking(this.signal);
  }

  #stopTimers(): void {
    this.#stopAlarm();
    this.#renewals?.abort();
  }

  #watchExpiry(): void {
    this.#stopAlarm();
    this.#stopAlarm = alarm(this.#current.leaseUntilMs - this.#marginMs, () => {
      this.#lose();
    });
  }

  #lose(why = "", cause?: unknown): void {
    this.#stopTimers();
    if (this.#handlerEnded || this.#lost) return;
    this.#lost = true;
    const detail = cause ? "it expired or was taken over" : "it expired before renewal";
    const reason = new WarifuError({ op: "extend", kind: "LEASE_LOST", reason: this.#atHoldMax ? "HOLD_MAX" : why, detail, notApplied: true, cause });
    this.#controller.abort(reason);
    this.#client.runner.config.logger.warn("warifu: lease lost", { consumer: this.#current.consumer, error: reason });
  }

  /** Runs the renewal loop. A STALE error means that the lease is lost. Other failures are retried at the next interval. */
  async #renew(firstMs: number, untilMs: number, group: RenewalGroup | undefined): Promise<void> {
    const { signal } = (this.#renewals = new AbortController());
    let nextMs = firstMs;
    this.#watchExpiry();
    do {
      this.#overdue = true;
      if (untilMs - this.#current.leaseUntilMs < leaseMinMs) return;
      const neededMs = Math.max(Math.ceil(untilMs - leaseClock()), leaseMinMs);
      const leaseMs = this.#leaseMs === undefined ? undefined : Math.min(this.#leaseMs, neededMs);
      const scope = { ...unbounded, signal, deadline: this.#current.leaseUntilMs };
      const result = await this.#client.extend(scope, this.#current, leaseMs);
      if (!(result instanceof Failure)) {
        // A renewal normally adds at least the time since the previous one.
        this.#atHoldMax = untilMs === Infinity && result.leaseUntilMs - this.#current.leaseUntilMs < nextMs / 2;
        this.#current = result;
        this.#overdue = false;
      }
      if (signal.aborted) return;
      if (!(result instanceof Failure)) {
        this.#watchExpiry();
      } else if (result.kind === "STALE") {
        this.#lose("", result.error());
        return;
      } else {
        const fields = { consumer: this.#current.consumer, error: result.error() };
        this.#client.runner.config.logger.warn("warifu: lease renewal failed", fields);
      }
      nextMs = renewalDelay(this.#current.leaseUntilMs - leaseClock());
    } while (await (group?.sleep(nextMs, signal) ?? sleep(nextMs, signal, true)));
  }
}

function renewalDelay(leftMs: number): number {
  return Math.max(renewalMinMs, (leftMs / renewalDivisor) * (1 + renewalJitter * (2 * Math.random() - 1)));
}

interface GrantActions {
  complete(grant: ProtectedGrant, completion: Completion): Promise<void>;
  release(grant: ProtectedGrant): Promise<void>;
}

/**
 * A grant whose lease is renewed in the background. `Client.hold` returns one, for callers that do not use `Client.do`.
 *
 * `await using` stops the renewals at the end of the block, but does not complete or release the grant. If you do
 * neither, the effect is unknown, and the consumer's policy applies when the lease expires.
 */
export class Lease implements AsyncDisposable {
  readonly #renewer: LeaseRenewer;
  readonly #actions: GrantActions;

  /**
   * Use `Client.hold`.
   *
   * @internal
   */
  constructor(renewer: LeaseRenewer, actions: GrantActions) {
    this.#renewer = renewer;
    this.#actions = actions;
  }

  /** The grant, with the latest known lease expiry. */
  get grant(): ProtectedGrant {
    return this.#renewer.grant;
  }

  /** The fencing token. Each resource that you write to should reject a token lower than the highest that it has seen. */
  get fence(): bigint {
    return this.#renewer.grant.fence;
  }

  /** Aborts when the lease is lost. Stop and make no more changes. `aborted` and `throwIfAborted` read the clock. */
  get signal(): AbortSignal {
    return this.#renewer.signal;
  }

  /** True if the lease has not expired, as far as the client knows. It reads the clock. */
  get alive(): boolean {
    return this.#renewer.alive;
  }

  /** Stops the renewals and stores the outcome. It throws the same errors as `Client.complete`. */
  complete(completion: Completion = {}): Promise<void> {
    return this.#renewer.complete(() => this.#actions.complete(this.#renewer.grant, completion));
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
  [Symbol.asyncDispose](): Promise<void> {
    return this.#renewer.stop();
  }
}

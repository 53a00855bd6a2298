import { checkOnRead, forwardAbort } from "../runtime/abort.js";
import { after } from "../runtime/clock.js";
import type { Job } from "./job.js";
import { cancelGraceMs } from "./shutdown.js";
import { HandlerTimeoutError } from "./supervisor.js";

/** Added to `handlerTimeoutMs` while an inbox waits for its connection and locks, or an event for a run of its batch. */
const startGraceMs = 10_000;
/** The maximum number of abandoned handlers, which may leak resources. Further hung handlers keep their slots. */
const abandonedMax = 1024;

/** Cancels a handler after `handlerTimeoutMs`, and abandons it after a grace period. */
export class Timeout {
  readonly cancel = new AbortController();
  readonly abandon = new AbortController();
  /** Stops forwarding the outer signal. */
  readonly unlink: () => void;
  readonly #unlinkAbandon: () => void;
  #stopTimer: (() => void) | undefined;

  constructor(
    private readonly job: Job,
    outer: AbortSignal,
  ) {
    this.unlink = forwardAbort(outer, this.cancel);
    this.#unlinkAbandon = forwardAbort(job.loop.abandon.signal, this.abandon);
    checkOnRead(this.cancel.signal, () => outer.aborted); // the lease's signal reads the clock
    this.awaitStart();
  }

  awaitStart(): void {
    this.#cancelAfter(startGraceMs, "the transaction did not start in time");
  }

  start(): void {
    if (!this.cancel.signal.aborted) this.#cancelAfter(0, "the handler timed out");
  }

  clear(): void {
    this.#stopTimer?.();
    this.#unlinkAbandon();
  }

  #cancelAfter(extraMs: number, reason: string): void {
    const ms = this.job.loop.settings.handlerTimeoutMs;
    this.#stopTimer?.();
    this.#stopTimer = after(ms + extraMs, () => {
      this.#abandonAfter(Math.min(cancelGraceMs, ms));
      this.cancel.abort(new HandlerTimeoutError(reason));
    });
  }

  #abandonAfter(ms: number): void {
    this.#stopTimer = after(ms, () => {
      if (this.job.loop.stats.abandoned < abandonedMax) this.abandon.abort();
      else this.#abandonAfter(cancelGraceMs);
    });
  }
}

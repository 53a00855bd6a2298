/**
 * The loop that resends completions, releases, abandoned attempts, unprotected runs and observe reports. It owns the
 * timers and the shutdown. Each sender holds its own bounded backlog, and a `Round` that decides what to send and when.
 */

import { onAbort } from "../runtime/abort.js";
import { type Scope, scopeOf } from "../runtime/call-scope.js";
import { sleep } from "../runtime/clock.js";

/** The wait before the next round. A sender adds whatever else that round needs to know. */
export interface Pause {
  /** An `interrupt` before this is over has no effect. */
  readonly pauseMs?: number;
  /** A further wait. An `interrupt` since the round began ends it. */
  readonly interruptibleMs?: number;
}

/** Sends what is due, and returns the next state, or undefined if nothing is left. The first round gets no state. */
type Round<State> = (scope: Scope, state: State | undefined) => Promise<State | undefined>;

/** The part of a `CallRunner` that keeps the loop running and stops it. */
interface Host {
  readonly closing?: AbortController;
  background(work: Promise<unknown>, onLost: () => void): unknown;
}

export class ResendLoop<State extends Pause> {
  readonly #host: Host;
  readonly #round: Round<State>;
  #running = false;
  #woken = false;
  #interrupted = false;
  #wait: AbortController | undefined;

  constructor(host: Host, round: Round<State>) {
    this.#host = host;
    this.#round = round;
    onAbort(host.closing?.signal, () => this.interrupt());
  }

  /** Ensures that another round runs in the background. The pauses do not keep the process alive. */
  wake(): void {
    this.#woken = true;
    if (this.#running) return;
    this.#running = true;
    this.#host.background(this.#run(scopeOf(this.#host.closing)), () => {
      // workerd ended the loop with its request, and a later request has noticed.
      this.#running = false;
      this.wake();
    });
  }

  /** See `Pause`. */
  interrupt(): void {
    this.#interrupted = true;
    this.#wait?.abort();
  }

  async #run(scope: Scope): Promise<void> {
    let state: State | undefined;
    while ((state !== undefined || this.#woken) && !scope.signal?.aborted) {
      this.#woken = false;
      this.#interrupted = false;
      this.#wait = undefined;
      state = await this.#round(scope, state);
      if (state !== undefined) await this.#pause(state, scope.signal);
    }
    this.#running = false;
  }

  async #pause({ pauseMs, interruptibleMs }: Pause, signal: AbortSignal | undefined): Promise<void> {
    if (pauseMs) {
      await sleep(pauseMs, signal, true);
      this.#interrupted = false;
    }
    if (!interruptibleMs || this.#interrupted || signal?.aborted) return;
    this.#wait = new AbortController();
    await sleep(interruptibleMs, this.#wait.signal, true);
  }
}

/**
 * Runs a closing client's last rounds for at most `timeoutMs`. Each returns the pause before the next one, or undefined
 * to end. These pauses keep the process alive.
 */
export async function resendOnClose(timeoutMs: number, round: (scope: Scope) => Promise<number | undefined>): Promise<void> {
  const scope = scopeOf({ timeoutMs });
  try {
    while (!scope.signal?.aborted) {
      const pauseMs = await round(scope);
      if (pauseMs === undefined) return;
      if (pauseMs > 0) await sleep(pauseMs, scope.signal);
    }
  } finally {
    scope.close();
  }
}

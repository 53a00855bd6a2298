/**
 * Sends a small client's claims and completions together, one request at a time. Such a client would otherwise pay for a
 * request on almost every call. The lane takes its calls from the batchers' queues.
 */

import { after } from "../runtime/clock.js";

/** The most calls that share the lane. More fill their batches anyway, and are faster if claims and completions overlap. */
const callsMax = 8;
/** Bounds how long a slow request holds back the next. */
const holdMaxMs = 50;
/** Enough microtasks for a woken caller to make its next call, unless it waits for I/O. */
const gatherTurnsMax = 48;

/** A transport that can send two calls in one request. */
export interface Pairing {
  /** False while the server is far, where waiting for the request in flight would cost more than a request does. */
  readonly pairs: boolean;
  /** Sends the calls that `makeCalls` makes before it returns. */
  pair<T>(makeCalls: () => T): T;
}

/** A Batcher of any item type. */
export interface LaneMember {
  readonly queued: number;
  readonly inFlight: number;
  /** Sends one batch, if there is one. It never rejects. */
  sendQueued(): Promise<void> | undefined;
  /** Leaves the queued calls to the batcher's own senders. */
  startSender(): void;
}

export class SharedLane {
  /** The claims go first, because the server does not hold the second response for a slow first call. */
  readonly #members: LaneMember[] = [];
  #state: "idle" | "gathering" | "sending" = "idle";
  #stopHold: (() => void) | undefined;
  readonly #transport: Pairing;
  readonly #background: (work: Promise<void>) => void;

  constructor(transport: Pairing, background: (work: Promise<void>) => void) {
    this.#transport = transport;
    this.#background = background;
  }

  join(member: LaneMember, op: "claim" | "complete"): this {
    if (op === "claim") this.#members.unshift(member);
    else this.#members.push(member);
    return this;
  }

  /** Call it after queuing a call. If it returns false, the batcher must send the call itself. */
  accept(): boolean {
    if (!this.#suits()) return false;
    if (this.#state === "idle") this.#background(this.#run());
    else if (this.#state === "sending") this.#stopHold ??= after(holdMaxMs, () => this.#release());
    return true;
  }

  #suits(): boolean {
    return this.#transport.pairs && this.#members.reduce((calls, member) => calls + member.inFlight, this.#queued()) <= callsMax;
  }

  #queued(): number {
    return this.#members.reduce((calls, member) => calls + member.queued, 0);
  }

  #release(): void {
    this.#stopHold = undefined;
    for (const member of this.#members) member.startSender();
  }

  async #run(): Promise<void> {
    for (let expected = 0; ; ) {
      this.#state = "gathering";
      this.#stopHold?.();
      this.#stopHold = undefined;
      // Microtasks, unlike timers, add no latency and work under a test's fake clock.
      for (let turn = 0; turn < 2 || (turn < gatherTurnsMax && this.#queued() < expected); turn++) await Promise.resolve();
      const sent = this.#queued();
      if (sent === 0 || !this.#suits()) break;
      this.#state = "sending";
      const batches = this.#transport.pair(() => this.#members.map((member) => member.sendQueued()));
      if (this.#queued() > 0) this.#release(); // they did not fit
      for (const batch of batches) if (batch !== undefined) await batch;
      expected = sent + this.#queued();
    }
    this.#state = "idle";
    this.#release();
  }
}

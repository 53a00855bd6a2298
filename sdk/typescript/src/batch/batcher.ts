/**
 * Lets calls that are made at the same time travel together. Nobody waits for company: a
 * free sender takes all that is queued, and while its request is under way the next one
 * fills. Senders are few, so that requests are full.
 */

import { onAbort } from "../runtime/abort.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import { leaseClock } from "../runtime/clock.js";
import type { Core } from "../retry/call-runner.js";
import { away } from "../retry/call-runner.js";
import type { Op } from "../api/error.js";
import { Failure, answered, failedCall, type Try } from "../transport/errors.js";
import type { Scope } from "../runtime/call-scope.js";
import { ended } from "../runtime/call-scope.js";
import { sent, spanOf } from "../tracing/tracing.js";

/** Bounds the calls of a kind that wait for a sender. */
const queueMax = 1 << 16;
/** Bounds what one request carries: the contract's 1 MiB, less what the estimates may be off. */
const batchBytesMax = (1 << 20) - (32 << 10);

/** An answer, and when the request was sent that it came with. */
export interface Answered<R> {
  readonly reply: R;
  readonly sentAtMs: number;
}

/** One item on its way: queued by its caller, sent by a sender, and woken once. */
interface Call<I, R> {
  readonly item: I;
  readonly bytes: number;
  readonly span: ReturnType<typeof spanOf>;
  /** There will be no further try. */
  last: boolean;
  state: "queued" | "sent" | "over" | "left";
  wake: (result: Try<Answered<R>>) => void;
}

/** How one kind of call is sent. */
export interface Kind<I, R, O> {
  readonly op: Op;
  /** One request; it returns one reply, or failure, for each item, in order. */
  send(items: readonly I[], options: RPCOptions): Promise<readonly Try<R>[]>;
  /** What an answer says. */
  read(item: I, answer: Answered<R>): Try<O>;
  /** Gets what was answered after its caller had left. */
  orphan?(item: I, answer: Answered<R>): void;
}

/** The queue of one kind of call. */
export class Batcher<I, R extends object, O> {
  #queue: Call<I, R>[] = [];
  #active = 0;

  readonly #core: Core;
  readonly #kind: Kind<I, R, O>;

  constructor(
    core: Core,
    kind: Kind<I, R, O>,
  ) {
    this.#core = core;
    this.#kind = kind;
  }

  /** Sends the item, of about so many bytes, until it is answered or there is no point in going on. */
  do(scope: Scope, item: I, bytes: number): Promise<Try<O>> {
    if (bytes > batchBytesMax) {
      const f = answered(this.#kind.op, "INVALID");
      f.detail = "request is too large";
      f.limit = "1 MiB";
      return Promise.resolve(f);
    }
    // The first try costs one promise, and those after it as many as they like.
    return new Promise((resolve) => {
      const read = (result: Try<Answered<R>>): Try<O> => (result instanceof Failure ? result : this.#kind.read(item, result));
      this.#once(scope, item, bytes, this.#core.config.tries <= 1, (result) => {
        if (result instanceof Failure) resolve(this.#again(scope, item, bytes, result).then(read));
        else resolve(read(result));
      });
    });
  }

  /** All tries after the first. */
  #again(scope: Scope, item: I, bytes: number, first: Failure): Promise<Try<Answered<R>>> {
    const once = (last: boolean): Promise<Try<Answered<R>>> =>
      new Promise((resolve) => {
        this.#once(scope, item, bytes, last, resolve);
      });
    return this.#core.persist(scope, once, first);
  }

  /**
   * Queues the item and waits for its turn. A caller whose scope ends leaves at once; its
   * failure says whether a sender had the call already.
   */
  #once(scope: Scope, item: I, bytes: number, last: boolean, wake: Call<I, R>["wake"]): void {
    const { op } = this.#kind;
    const { signal } = scope;
    const refused = signal?.aborted === true ? ended(scope, op, false) : this.#refused();
    if (refused !== undefined) {
      wake(refused);
      return;
    }
    const call: Call<I, R> = { item, bytes, span: spanOf(scope), last, state: "queued", wake };
    if (signal !== undefined) {
      const end = onAbort(signal, () => {
        const sent = call.state === "sent";
        call.state = "left";
        wake(ended(scope, op, sent));
      });
      call.wake = (result) => {
        end();
        wake(result);
      };
    }
    this.#enqueue(call);
  }

  /** Why a call is not even queued. */
  #refused(): Failure | undefined {
    const { op } = this.#kind;
    const refused = op === "claim" ? this.#core.admit() : undefined;
    if (refused !== undefined || this.#queue.length < queueMax) return refused;
    const f = answered(op, "OVERLOADED");
    f.detail = "the client's queue is full";
    return f;
  }

  #enqueue(call: Call<I, R>): void {
    this.#queue.push(call);
    if (this.#active >= this.#core.config.senders) return;
    this.#active++;
    this.#core.background(this.#run());
  }

  /** One sender: it sends what waits, batch by batch, until nothing does. */
  async #run(): Promise<void> {
    for (;;) {
      // Who is about to call, those that were just answered among them, comes along.
      await Promise.resolve();
      await Promise.resolve();
      const batch = this.#take();
      if (batch.length === 0) break;
      await this.#exchange(batch);
    }
    this.#active--;
  }

  /** Moves calls from the queue into a batch, as far as its bounds allow. */
  #take(): Call<I, R>[] {
    const batch: Call<I, R>[] = [];
    let taken = 0;
    let bytes = 0;
    for (const call of this.#queue) {
      if (batch.length === this.#core.config.itemsMax) break;
      if (batch.length > 0 && bytes + call.bytes > batchBytesMax) break;
      taken++;
      if (call.state !== "queued") continue; // its caller left
      call.state = "sent";
      batch.push(call);
      bytes += call.bytes;
    }
    this.#queue.splice(0, taken);
    return batch;
  }

  /** Sends one batch and wakes its callers. It does not depend on the scope of any of them. */
  async #exchange(batch: Call<I, R>[]): Promise<void> {
    const core = this.#core;
    const kind = this.#kind;
    const trip = core.trip(kind.op, batch.length);
    if (trip.refused) {
      for (const call of batch) this.#finish(call, away()); // it was queued before
      return;
    }
    const sentAtMs = leaseClock();
    const results = await this.#send(batch, core.limit(trip), sentAtMs);
    const failed: Failure[] = [];
    results.forEach((result, i) => {
      if (!(result instanceof Failure)) return;
      result.again &&= batch[i]?.last !== true;
      failed.push(result);
    });
    // The store is silent where all items say so.
    const silent = failed.length === batch.length && failed.every((f) => f.unasked);
    core.tripEnded(trip, silent ? failed[0] : undefined);
    core.budget.settle(batch.length - failed.length, failed);
    batch.forEach((call, i) => {
      this.#finish(call, results[i] ?? new Failure(kind.op, "REPLY"));
    });
  }

  /** One result for each call. */
  async #send(batch: Call<I, R>[], timeoutMs: number, sentAtMs: number): Promise<Try<Answered<R>>[]> {
    const { op } = this.#kind;
    const items = batch.map((call) => call.item);
    const span = this.#core.config.tracing?.request(op, batch.map((call) => call.span));
    try {
      const replies = await sent(span, { timeoutMs }, (options) => this.#kind.send(items, options));
      if (replies.length !== batch.length) {
        throw new Error(`${String(replies.length)} responses for ${String(batch.length)} items`);
      }
      span?.end({ failed: false, value: undefined });
      return replies.map((reply) => (reply instanceof Failure ? reply : { reply, sentAtMs }));
    } catch (error) {
      const whole = failedCall(op, error);
      span?.end({ failed: true, error: whole.error() });
      return batch.map(() => whole.copy());
    }
  }

  #finish(call: Call<I, R>, result: Try<Answered<R>>): void {
    if (call.state === "left") {
      if (!(result instanceof Failure)) this.#kind.orphan?.(call.item, result);
      return;
    }
    call.state = "over";
    call.wake(result);
  }
}

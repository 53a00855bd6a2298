/**
 * Lets calls that are made at the same time travel together. Nobody waits for company: a
 * free sender takes all that is queued, and while its request is under way the next one
 * fills. Senders are few, so that requests are full.
 */

import { onAbort } from "../runtime/abort.js";
import type { RPCOptions } from "../transport/rpc-caller.js";
import { leaseClock } from "../runtime/clock.js";
import type { CallRunner } from "../retry/call-runner.js";
import { breakerOpenError } from "../retry/call-runner.js";
import type { Op } from "../api/error.js";
import { Failure, notAppliedError, rpcError, type Try } from "../transport/errors.js";
import type { Scope } from "../runtime/call-scope.js";
import { abortFailure } from "../runtime/call-scope.js";
import { sendTraced, spanOf } from "../tracing/tracing.js";

/** Bounds the calls of a kind that wait for a sender. */
const queueMax = 1 << 16;
/** Bounds what one request carries: the contract's 1 MiB, less what the estimates may be off. */
const batchBytesMax = (1 << 20) - (32 << 10);

/** An answer, and when the request was sent that it came with. */
export interface TimedResponse<R> {
  readonly reply: R;
  readonly sentAtMs: number;
}

/** One item on its way: queued by its caller, sent by a sender, and woken once. */
interface Call<I, R> {
  readonly item: I;
  readonly bytes: number;
  readonly span: ReturnType<typeof spanOf>;
  /** There will be no further try. */
  lastTry: boolean;
  state: "queued" | "sent" | "done" | "canceled";
  wake: (result: Try<TimedResponse<R>>) => void;
}

/** How one kind of call is sent. */
export interface BatchMethod<I, R, O> {
  readonly op: Op;
  /** One request; it returns one reply, or failure, for each item, in order. */
  send(items: readonly I[], options: RPCOptions): Promise<readonly Try<R>[]>;
  /** What an answer says. */
  read(item: I, response: TimedResponse<R>): Try<O>;
  /** Gets what was answered after its caller had left. */
  orphan?(item: I, response: TimedResponse<R>): void;
}

/** The queue of one kind of call. */
export class Batcher<I, R extends object, O> {
  #queue: Call<I, R>[] = [];
  #senders = 0;

  readonly #runner: CallRunner;
  readonly #method: BatchMethod<I, R, O>;

  constructor(
    runner: CallRunner,
    method: BatchMethod<I, R, O>,
  ) {
    this.#runner = runner;
    this.#method = method;
  }

  /** Sends the item, of about so many bytes, until it is answered or there is no point in going on. */
  do(scope: Scope, item: I, bytes: number): Promise<Try<O>> {
    if (bytes > batchBytesMax) {
      const f = notAppliedError(this.#method.op, "INVALID");
      f.detail = "request is too large";
      f.limit = "1 MiB";
      return Promise.resolve(f);
    }
    // The first try costs one promise, and those after it as many as they like.
    return new Promise((resolve) => {
      const read = (result: Try<TimedResponse<R>>): Try<O> => (result instanceof Failure ? result : this.#method.read(item, result));
      this.#submit(scope, item, bytes, this.#runner.config.tries <= 1, (result) => {
        if (result instanceof Failure) resolve(this.#retry(scope, item, bytes, result).then(read));
        else resolve(read(result));
      });
    });
  }

  /** All tries after the first. */
  #retry(scope: Scope, item: I, bytes: number, first: Failure): Promise<Try<TimedResponse<R>>> {
    const once = (lastTry: boolean): Promise<Try<TimedResponse<R>>> =>
      new Promise((resolve) => {
        this.#submit(scope, item, bytes, lastTry, resolve);
      });
    return this.#runner.withRetries(scope, once, first);
  }

  /**
   * Queues the item and waits for its turn. A caller whose scope ends leaves at once; its
   * failure says whether a sender had the call already.
   */
  #submit(scope: Scope, item: I, bytes: number, lastTry: boolean, wake: Call<I, R>["wake"]): void {
    const { op } = this.#method;
    const { signal } = scope;
    const refused = signal?.aborted === true ? abortFailure(scope, op, false) : this.#admit();
    if (refused !== undefined) {
      wake(refused);
      return;
    }
    const call: Call<I, R> = { item, bytes, span: spanOf(scope), lastTry, state: "queued", wake };
    if (signal !== undefined) {
      const unsubscribe = onAbort(signal, () => {
        const sent = call.state === "sent";
        call.state = "canceled";
        wake(abortFailure(scope, op, sent));
      });
      call.wake = (result) => {
        unsubscribe();
        wake(result);
      };
    }
    this.#enqueue(call);
  }

  /** Why a call is not even queued. */
  #admit(): Failure | undefined {
    const { op } = this.#method;
    const refused = op === "claim" ? this.#runner.admit() : undefined;
    if (refused !== undefined || this.#queue.length < queueMax) return refused;
    const f = notAppliedError(op, "OVERLOADED");
    f.detail = "the client's queue is full";
    return f;
  }

  #enqueue(call: Call<I, R>): void {
    this.#queue.push(call);
    if (this.#senders >= this.#runner.config.senders) return;
    this.#senders++;
    this.#runner.background(this.#runSender());
  }

  /** One sender: it sends what waits, batch by batch, until nothing does. */
  async #runSender(): Promise<void> {
    for (;;) {
      // Who is about to call, those that were just answered among them, comes along.
      await Promise.resolve();
      await Promise.resolve();
      const batch = this.#take();
      if (batch.length === 0) break;
      await this.#sendBatch(batch);
    }
    this.#senders--;
  }

  /** Moves calls from the queue into a batch, as far as its bounds allow. */
  #take(): Call<I, R>[] {
    const batch: Call<I, R>[] = [];
    let taken = 0;
    let bytes = 0;
    for (const call of this.#queue) {
      if (batch.length === this.#runner.config.itemsMax) break;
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
  async #sendBatch(batch: Call<I, R>[]): Promise<void> {
    const runner = this.#runner;
    const method = this.#method;
    const roundTrip = runner.roundTrip(method.op, batch.length);
    if (roundTrip.refused) {
      for (const call of batch) this.#finish(call, breakerOpenError()); // it was queued before
      return;
    }
    const sentAtMs = leaseClock();
    const results = await this.#send(batch, runner.timeoutFor(roundTrip), sentAtMs);
    const failed: Failure[] = [];
    results.forEach((result, i) => {
      if (!(result instanceof Failure)) return;
      result.retryable &&= batch[i]?.lastTry !== true;
      failed.push(result);
    });
    // The store is silent where all items say so.
    const outage = failed.length === batch.length && failed.every((f) => f.isOutage);
    runner.endRoundTrip(roundTrip, outage ? failed[0] : undefined);
    runner.budget.record(batch.length - failed.length, failed);
    batch.forEach((call, i) => {
      this.#finish(call, results[i] ?? new Failure(method.op, "REPLY"));
    });
  }

  /** One result for each call. */
  async #send(batch: Call<I, R>[], timeoutMs: number, sentAtMs: number): Promise<Try<TimedResponse<R>>[]> {
    const { op } = this.#method;
    const items = batch.map((call) => call.item);
    const span = this.#runner.config.tracing?.request(op, batch.map((call) => call.span));
    try {
      const replies = await sendTraced(span, { timeoutMs }, (options) => this.#method.send(items, options));
      if (replies.length !== batch.length) {
        throw new Error(`${String(replies.length)} responses for ${String(batch.length)} items`);
      }
      span?.end({ failed: false, value: undefined });
      return replies.map((reply) => (reply instanceof Failure ? reply : { reply, sentAtMs }));
    } catch (error) {
      const failure = rpcError(op, error);
      span?.end({ failed: true, error: failure.error() });
      return batch.map(() => failure.copy());
    }
  }

  #finish(call: Call<I, R>, result: Try<TimedResponse<R>>): void {
    if (call.state === "canceled") {
      if (!(result instanceof Failure)) this.#method.orphan?.(call.item, result);
      return;
    }
    call.state = "done";
    call.wake(result);
  }
}

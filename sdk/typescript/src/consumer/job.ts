/** Takes one delivery from fetch to settlement. */

import { WarifuError } from "../error.js";
import type { WarifuEvent } from "../event.js";
import { messageOf } from "../text.js";
import { ConfigError, copyHeaders, type Delivery, type Destination, type Message } from "./broker.js";
import { decide, delay, pauseDelays, pollDelays, type Reason, retryDelayMaxMs } from "./decide.js";
import type { Attempt } from "./handler.js";
import { dueField, encodeIdentity, type Identified, identify, isRenamed } from "./identity.js";
import type { Loop } from "./loop.js";
import { sleepUnless, startHeartbeat } from "./wait.js";

/** How long the first messages without an ID wait for a usable one. */
const missingIdGraceMs = 5000;
/** At most 1 KiB in UTF-8. */
const headerCharactersMax = 340;

export interface JobContext {
  readonly loop: Loop;
  readonly parked: boolean;
  /** Changes the number of jobs that wait for Warifu, and returns the new number. */
  addPaused(delta: number): number;
}

export class Job {
  readonly #loop: Loop;
  readonly #message: Message;
  #paused = false;
  #identity: Identified = { id: "" };

  constructor(
    private readonly context: JobContext,
    private readonly delivery: Delivery,
  ) {
    const { message } = delivery;
    this.#loop = context.loop;
    this.#message = context.parked ? { ...message, topic: message.headers[copyHeaders.topic] ?? "" } : message;
  }

  /** `previous` is the preceding job of the same order key. */
  async run(previous: Promise<void> | undefined): Promise<void> {
    const { delivery } = this;
    const { keepAlive } = delivery;
    const stopHeartbeat = keepAlive && startHeartbeat(keepAlive.timeoutMs / 3, () => this.#loop.call("keep alive", keepAlive.extend));
    const settled = await this.#process(previous).catch((cause: unknown) => {
      // Only `around`, the logger or a custom handler can throw here.
      this.#loop.stop.abort(new ConfigError(`a consumer option threw: ${messageOf(cause)}`, { cause }));
      return false;
    });
    this.#resume();
    await stopHeartbeat?.();
    if (delivery.revoked?.aborted === true) return;
    await (settled ? this.#loop.call("acknowledge", () => delivery.ack()) : this.#loop.call("release", () => delivery.release?.()));
  }

  /**
   * Returns whether the message may be acknowledged. It gives up only when the loop stops or the
   * delivery is revoked. Both also stop the jobs queued behind it, so none overtakes this one.
   */
  async #process(previous: Promise<void> | undefined): Promise<boolean> {
    const { settings } = this.#loop;
    this.#identity = await identify(settings, this.#message, this.context.parked);
    const { id, content, cause, copied = false } = this.#identity;
    if (!copied) this.#loop.observeId(content !== undefined);
    await previous;
    if (content === undefined) {
      if (!(await this.#wait(missingIdGraceMs, this.#loop.idSeen.signal))) return false;
      this.#loop.checkMissingIds(cause);
      return this.#active() && this.#forward("deadLetter", id === "" ? "NO_ID" : "INVALID", cause);
    }
    if (!this.context.parked && isRenamed(this.#message, id)) {
      this.#loop.warn("a copy in the source has a new event ID", { fix: "move copies to the parking destination" });
    }
    // The wait is capped, because another machine's clock wrote the header.
    const dueMs = this.context.parked ? Number(this.#message.headers[copyHeaders.retryAt]) - Date.now() || 0 : 0;
    const event = { consumer: settings.name, id, digests: content.digests, ...(content.time !== "" && { time: new Date(content.time) }) };
    return (await this.#wait(Math.min(dueMs, settings.parkDelayMs))) && this.#handle(event);
  }

  async #handle(event: WarifuEvent): Promise<boolean> {
    const { settings } = this.#loop;
    for (let failures = 0, waits = 0; ; ) {
      const attempt = await this.#attempt(event);
      if (attempt === undefined) return false;
      const step = decide(event, attempt, failures + 1 >= settings.maxAttempts);
      if (step.action !== "pause") this.#resume();
      let ms: number;
      switch (step.action) {
        case "ack":
          return true;
        case "deadLetter":
        case "parking":
          // A handler that failed because the drain timed out gets another delivery.
          return !this.#loop.abort.signal.aborted && this.#forward(step.action, step.reason, step.cause);
        case "stop":
          this.#loop.stop.abort(new ConfigError(messageOf(step.cause), { cause: step.cause }));
          return false;
        case "retry":
          this.#loop.warn("handler failed", { attempt: failures + 1, error: step.cause });
          ms = delay([settings.retryDelayMs, retryDelayMaxMs], failures++, Math.random());
          waits = 0;
          break;
        case "wait":
          ms = delay(pollDelays, waits++, Math.random());
          break;
        case "pause":
          this.#pause(step.cause);
          ms = Math.max(retryAfterMs(step.cause), delay(pauseDelays, waits++, Math.random()));
      }
      if (!(await this.#wait(ms))) return false;
    }
  }

  /** Revocation does not abort a running handler: its lease protects the event, and an interruption would leave it in doubt. */
  #attempt(event: WarifuEvent): Promise<Attempt | undefined> {
    const { settings, stats, handlers, abort } = this.#loop;
    const { needsRecord = false } = this.#identity;
    const call = { event, needsRecord, message: this.#message, signal: abort.signal, granted: () => this.#resume() };
    return handlers.run(async () => {
      if (!this.#active()) return undefined;
      const attempt = await settings.around(this.#message, () => settings.handler.handle(call));
      if (attempt.outcome === "GRANTED" || attempt.outcome === "UNPROTECTED") stats.applied++;
      if (attempt.outcome === "DUPLICATE") stats.duplicates++;
      if (attempt.outcome === "FAILED") stats.failures++;
      return attempt;
    });
  }

  /** Publishes a copy of the message, and retries until the broker confirms it. */
  async #forward(to: Destination, reason: Reason, cause: unknown): Promise<boolean> {
    const loop = this.#loop;
    const retryAt = String(Math.round(Date.now() + loop.settings.parkDelayMs));
    const headers = {
      [copyHeaders.reason]: reason,
      [copyHeaders.error]: messageOf(cause).slice(0, headerCharactersMax).replace(/[\p{C}\p{Zl}\p{Zp}]/gu, " ").trim() || reason,
      [copyHeaders.topic]: this.#message.topic,
      [copyHeaders.identity]: encodeIdentity(this.#identity) + (to === "parking" ? dueField + retryAt : ""),
      ...(to === "parking" && { [copyHeaders.retryAt]: retryAt }),
    };
    if (this.delivery.revoked?.aborted === true) return false;
    for (let n = 0; !(await loop.call("forward", () => this.delivery.forward(to, headers))); n++) {
      if (!(await this.#wait(delay(pauseDelays, n, Math.random())))) return false;
    }
    if (to === "deadLetter") {
      loop.stats.deadLettered++;
      loop.warn("message dead-lettered", { reason, error: cause });
    } else if (!this.context.parked) {
      loop.stats.parked++;
      loop.warn("message parked until its event is resolved", {});
    }
    return true;
  }

  #pause(cause: unknown): void {
    if (this.#paused) return;
    this.#paused = true;
    if (this.context.addPaused(1) === 1) this.#loop.warn("fetching paused until claims succeed", { error: messageOf(cause) });
  }

  #resume(): void {
    if (this.#paused) this.context.addPaused(-1);
    this.#paused = false;
  }

  /** Sleeps for `ms` or until `early` aborts. Returns false if the job must give up. */
  async #wait(ms: number, early?: AbortSignal): Promise<boolean> {
    await sleepUnless(ms, [this.#loop.stop.signal, this.delivery.revoked, early]);
    return this.#active();
  }

  #active(): boolean {
    return !this.#loop.stopped() && this.delivery.revoked?.aborted !== true;
  }
}

function retryAfterMs(error: unknown): number {
  return error instanceof WarifuError ? Math.min(error.retryAfterMs, retryDelayMaxMs) : 0;
}

/** Runs the attempts of one serverless invocation within its deadline. */

import { WarifuError } from "../api/error.js";
import type { WarifuEvent } from "../api/event.js";
import { messageOf } from "../encoding/text.js";
import { checkOnRead } from "../runtime/abort.js";
import { after, type Deadline, deadline, leaseClock, sleep } from "../runtime/clock.js";
import { InvocationClient, noTime } from "./batch-client.js";
import { ConfigError, type Message } from "./broker.js";
import { misconfigured } from "./check-settings.js";
import { classify, invalidCompletionLine } from "./classify.js";
import { delay, type Delays } from "./delivery/delays.js";
import type { Attempt } from "./handler.js";
import { eventOf, type Identified } from "./identity.js";
import type { Settings } from "./options.js";
import { HandlerTimeoutError, mixedVersionsError, type Supervisor, supervisorKey, supervisorOf } from "./supervisor.js";
import { Semaphore } from "./wait.js";

/** The last fifth of an invocation, at most `reserveMaxMs`, is reserved for sending completions. */
const reserveDivisor = 5;
const reserveMaxMs = 5000;
/**
 * Limits how long a claim is repeated. Waiting is billed, but a redelivery comes much later and counts towards the
 * queue's delivery limit.
 */
const reclaimMaxMs = 3000;
const reclaimDelays: Delays = [20, 1000];

/** Why a message must be redelivered. */
export interface Failed {
  readonly cause: unknown;
}

export class Invocation {
  readonly client: InvocationClient;
  /** Aborts when the invocation must return. */
  readonly limit: Deadline;
  readonly running = new Set<Promise<unknown>>();
  readonly #cancel = new AbortController();
  readonly #stopTimer: () => void;
  readonly #slots: Semaphore;
  /** True once a message has used up `reclaimMaxMs`. The others then do not wait. */
  #gaveUp = false;

  constructor(
    private readonly settings: Omit<Settings, "broker"> & { readonly redeliveryWindowMs?: number },
    remainingMs: number,
    minHandlerTimeMs: number,
  ) {
    const reserveMs = Math.min(remainingMs / reserveDivisor, reserveMaxMs);
    const deadlineMs = leaseClock() + remainingMs;
    this.client = new InvocationClient(deadlineMs - reserveMs, deadlineMs, minHandlerTimeMs);
    const cancel = (): void => this.#cancel.abort(new HandlerTimeoutError("the handler timed out"));
    this.#stopTimer = after(remainingMs - reserveMs, cancel);
    checkOnRead(this.#cancel.signal, () => {
      if (leaseClock() >= deadlineMs - reserveMs) cancel();
    });
    this.limit = deadline(remainingMs - reserveMs / 4);
    this.#slots = new Semaphore(settings.concurrency);
  }

  /** Stops the timers, which would otherwise fire during a later invocation. */
  close(): void {
    this.#stopTimer();
    this.limit.clear();
  }

  /** Returns undefined if the message may be acknowledged. It never rejects. */
  async process(message: Message, identity: Identified): Promise<Failed | undefined> {
    const event = eventOf(this.settings, identity, this.settings.redeliveryWindowMs);
    if (event === undefined) return { cause: identity.cause };
    if (!(await this.#slots.acquire([this.#cancel.signal]))) return { cause: noTime };
    const handling = this.#handle(message, event).catch((error: unknown) => ({ cause: error }));
    this.running.add(handling);
    return handling.finally(() => {
      this.running.delete(handling);
      this.#slots.release();
    });
  }

  /** Repeats a claim that failed or met another attempt. It leaves the retry of a failed handler to the platform. */
  async #handle(message: Message, event: WarifuEvent): Promise<Failed | undefined> {
    if (!this.client.canStart()) return { cause: noTime };
    const startMs = leaseClock();
    for (let n = 0; ; n++) {
      const { kind, cause } = classify(event, await this.#attempt(message, event), Date.now());
      if (kind === "accepted" && cause !== undefined) {
        const { logger, hideEventIds } = this.settings;
        const fields = { consumer: event.consumer, topic: message.topic, ...(!hideEventIds && { event_id: event.id }) };
        logger.warn(`warifu: ${invalidCompletionLine}`, { ...fields, error: cause });
      }
      if (kind === "accepted") return undefined;
      const failedCall = kind === "undecided" && cause instanceof WarifuError ? cause : undefined;
      if (kind === "misconfigured" || (failedCall && misconfigured.includes(failedCall.kind))) throw new ConfigError(messageOf(cause), { cause });
      if (kind !== "in-progress" && kind !== "undecided") return { cause };
      const delayMs = Math.max(delay(reclaimDelays, n, Math.random()), failedCall?.retryAfterMs ?? 0);
      this.#gaveUp ||= leaseClock() - startMs + delayMs > reclaimMaxMs;
      if (this.#gaveUp || !this.client.canStart(delayMs) || !(await sleep(delayMs, this.#cancel.signal))) return { cause };
    }
  }

  #attempt(message: Message, event: WarifuEvent): Promise<Attempt> {
    const plain = { event, message, signal: this.#cancel.signal, granted: () => undefined };
    const supervisor: Supervisor = {
      ...supervisorOf(plain),
      adapt: (client) => this.client.adapt(client),
      set record(_: unknown) {
        throw mixedVersionsError();
      },
    };
    const call = { ...plain, [supervisorKey]: supervisor };
    return this.settings.around(message, () => this.settings.handler.handle(call));
  }
}

/** Fetches from one subscription, and starts a job for each message. */

import { onAbort } from "../runtime/abort.js";
import { after } from "../runtime/clock.js";
import { type Delivery, EndOfReplayError, type Origin, type Session, type Subscription } from "./broker.js";
import { pauseDelays } from "./delivery/delays.js";
import { putsBack } from "./delivery/state.js";
import { Job } from "./job.js";
import type { Loop } from "./loop-state.js";
import type { ConsumerStats } from "./options.js";
import { settle } from "./runner.js";
import { Vacancy } from "./single-active-queue.js";
import { Window } from "./fetch-window.js";
import { awaitParked } from "./unread-copies.js";
import { sleepUnless } from "./wait.js";

/** Bounds the wait of a stopping loop for a fetch that it cannot cancel. */
const fetchEndTimeoutMs = 3000;

export class Subscriber {
  readonly window: Window<Job>;
  readonly #jobs = new Set<Promise<void>>();
  /** Aborts when a stopping loop has no fetch open. */
  readonly #fetchEnded = new AbortController();

  constructor(
    private readonly loop: Loop,
    private readonly from: Origin,
    private readonly maxInFlight: number,
  ) {
    this.window = new Window(maxInFlight, loop.settings.concurrency === 1);
    loop.windows[from] = this.window;
  }

  async run(): Promise<void> {
    const { loop, from, maxInFlight } = this;
    const { singleActive, orderKey, concurrency, drainTimeoutMs } = loop.settings;
    const subscription: Subscription = {
      parked: from === "parking",
      maxInFlight,
      ...(from === "deadLetter" && { deadLetters: true }),
      ...(from === "source" && (singleActive !== undefined || orderKey !== undefined || concurrency === 1) && { ordered: true }),
      ...(from === "source" && singleActive && { singleActive: true, drainTimeoutMs }),
    };
    this.window.unbounded = loop.broker.limitsWaiting === true;
    // The copy with an event's completion may go to another worker.
    if (loop.afterOutage && from === "source") await awaitParked(loop);
    const vacancy = subscription.singleActive === true ? new Vacancy(loop) : undefined;
    for (let failures = 0; !loop.stopped(); failures++) {
      let error: unknown;
      try {
        if (vacancy) await vacancy.wait();
        const session = await loop.settings.broker.connect(subscription, loop.stop.signal);
        const connected = performance.now();
        if (from === "source") loop.disconnected = false;
        error = await this.#consume(session);
        if (performance.now() - connected > pauseDelays[1]) failures = 0;
      } catch (cause) {
        error = cause;
      }
      if (from === "source") loop.disconnected = true;
      if (loop.replay) loop.stop.abort(error); // end a dead-letter replay: a new session would refetch requeued messages
      if (await loop.awaitRetry("fetch", error, failures)) loop.stats.reconnects++;
    }
    await this.#awaitJobs();
  }

  addGauges(stats: ConsumerStats): void {
    const { held, waiting, paused } = this.window;
    const now = performance.now();
    stats.inFlight += held.size;
    stats.waiting += waiting;
    stats.paused += paused;
    const { job, followers } = this.window.blocker();
    if (job && followers > (stats.blocked ?? -1)) [stats.blockingEventId, stats.blocked] = [job.identity.id, followers];
    for (const { dueAt } of held) stats.oldestMessageAgeMs = Math.max(stats.oldestMessageAgeMs, Math.round(now - dueAt));
  }

  /** Returns the error that ended the session. */
  async #consume(session: Session): Promise<unknown> {
    const error = await this.#fetch(session).catch((cause: unknown) => cause);
    const ended = error instanceof EndOfReplayError;
    if (ended || this.loop.stopped()) await this.#awaitJobs(); // jobs need the session to acknowledge
    const failed = await this.loop.call("close", () => session.close());
    return ended && failed ? failed.error : error;
  }

  async #awaitJobs(): Promise<void> {
    this.#fetchEnded.abort();
    await Promise.all(this.#jobs);
  }

  /**
   * Must precede a release. An open fetch would receive the message again, which uses up its deliveries and puts it behind
   * later messages of its key.
   */
  async #awaitFetchEnd(): Promise<void> {
    await sleepUnless(fetchEndTimeoutMs, [this.#fetchEnded.signal, this.loop.completionDeadline.signal]);
    this.#fetchEnded.abort();
  }

  async #fetch(session: Session): Promise<void> {
    const { loop } = this;
    while (!loop.stopped()) {
      const left = loop.replay?.left ?? Infinity;
      if (left <= 0) throw new EndOfReplayError();
      const { free, afterMs } = this.window.capacity(loop.detector.pause);
      if (free === 0) await this.#awaitCapacity(afterMs);
      else await session.fetch(Math.min(free, left), (delivery) => this.#dispatch(delivery));
    }
  }

  async #awaitCapacity(nextProbeMs: number | undefined): Promise<void> {
    const { changed } = this.window;
    const stopTimer = nextProbeMs === undefined ? undefined : after(Math.ceil(nextProbeMs), () => changed.notify());
    const removeListener = onAbort(this.loop.detector.pause?.resumed.signal, () => changed.notify());
    await changed.wait(this.loop.stop.signal);
    stopTimer?.();
    removeListener();
  }

  #dispatch(delivery: Delivery): void {
    const { loop, window } = this;
    loop.stats.received++;
    const job = new Job(loop, window, this.from, delivery);
    if (loop.replay && !putsBack(job.state.message)) loop.replay.left--;
    window.add(job);
    const settling: Promise<void> = settle(job, () => this.#awaitFetchEnd()).then(() => {
      this.#jobs.delete(settling);
      window.remove(job);
    });
    this.#jobs.add(settling);
  }
}

/** Fetches from the source or the parking destination, and starts a job for each message. */

import type { Delivery, Session, Subscription } from "./broker.js";
import { pauseDelays } from "./decide.js";
import { Job, type JobContext } from "./job.js";
import type { Loop } from "./loop.js";
import { Wakeup } from "./wait.js";

export class Subscriber implements JobContext {
  readonly parked: boolean;
  readonly #jobs = new Set<Promise<void>>();
  /** The latest job of each order key. */
  readonly #last = new Map<string, Promise<void>>();
  readonly #capacity = new Wakeup();
  #paused = 0;

  constructor(
    readonly loop: Loop,
    private readonly subscription: Subscription,
  ) {
    this.parked = subscription.parked;
  }

  async run(): Promise<void> {
    const { loop } = this;
    for (let failures = 0; !loop.stopped(); failures++) {
      try {
        const session = await loop.settings.broker.connect(this.subscription, loop.stop.signal);
        const connected = performance.now();
        try {
          await this.#fetch(session);
        } finally {
          if (loop.stopped()) await Promise.all(this.#jobs); // they settle through the session
          await loop.call("close", () => session.close());
          if (performance.now() - connected > pauseDelays[1]) failures = 0;
        }
      } catch (error) {
        if (await loop.awaitRetry("fetch", error, failures)) loop.stats.reconnects++;
      }
    }
    await Promise.all(this.#jobs);
  }

  addPaused(delta: number): number {
    this.loop.stats.paused += delta;
    this.#capacity.notify();
    return (this.#paused += delta);
  }

  async #fetch(session: Session): Promise<void> {
    while (!this.loop.stopped()) {
      const free = this.#paused > 0 ? 0 : this.subscription.maxInFlight - this.#jobs.size;
      await (free > 0 ? session.fetch(free, (delivery) => this.#dispatch(delivery)) : this.#capacity.wait(this.loop.stop.signal));
    }
  }

  #dispatch(delivery: Delivery): void {
    const { stats } = this.loop;
    const { orderKey = "" } = delivery;
    stats.received++;
    stats.inFlight++;
    const job: Promise<void> = new Job(this, delivery).run(this.#last.get(orderKey)).finally(() => {
      stats.inFlight--;
      this.#jobs.delete(job);
      if (this.#last.get(orderKey) === job) this.#last.delete(orderKey);
      this.#capacity.notify();
    });
    this.#jobs.add(job);
    if (orderKey !== "") this.#last.set(orderKey, job);
  }
}

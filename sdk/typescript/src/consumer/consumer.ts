/** Starts, checks and drains a consumer. */

import { onAbort } from "../abort.js";
import { sleep } from "../clock.js";
import { type ErrorKind, WarifuError } from "../error.js";
import { ConfigError, type Warning } from "./broker.js";
import { compare } from "./decide.js";
import { Loop } from "./loop.js";
import { type ConsumerOptions, type ConsumerStats, type Settings, settingsOf } from "./options.js";
import { Subscriber } from "./subscriber.js";
import { within } from "./wait.js";

/** A consumer loop. */
export interface Consumer {
  /**
   * Consumes until `signal` aborts. It then awaits running handlers, returns the other messages
   * to the broker and resolves. It retries outages of Warifu and the broker for as long as they last.
   *
   * @throws ConfigError, and nothing else.
   */
  run(signal: AbortSignal): Promise<void>;
  /** Compares the broker's settings with the consumer's policy. `run` does the same at start and logs the warnings. */
  check(): Promise<readonly Warning[]>;
  /** Returns the current metrics. */
  stats(): ConsumerStats;
}

/** Can be small, because parked messages arrive in the order they are due. */
const parkedInFlightMax = 16;
const checkTimeoutMs = 30_000;
const misconfigured: readonly ErrorKind[] = ["UNAUTHENTICATED", "PERMISSION_DENIED", "UNKNOWN_CONSUMER", "CLOSED"];

/**
 * Creates a consumer. It connects to nothing.
 *
 * @throws ConfigError with every invalid option.
 */
export function createConsumer(options: ConsumerOptions): Consumer {
  const settings = settingsOf(options);
  const messages = { received: 0, applied: 0, duplicates: 0, failures: 0, deadLettered: 0, parked: 0 };
  const stats: ConsumerStats = { ...messages, reconnects: 0, brokerErrors: 0, inFlight: 0, paused: 0 };
  let running = false;
  return {
    check: () => check(settings, new AbortController().signal),
    stats: () => ({ ...stats }),
    run: async (signal) => {
      if (running) throw new ConfigError("the consumer is already running");
      if (signal.aborted) return;
      running = true;
      const loop = new Loop(settings, stats);
      const removeListener = onAbort(signal, () => loop.stop.abort());
      try {
        if (await start(loop)) await consume(loop);
      } finally {
        removeListener();
        running = false;
      }
      if (loop.stop.signal.reason instanceof ConfigError) throw loop.stop.signal.reason;
    },
  };
}

async function check({ broker, handler, name, parkDelayMs }: Settings, stop: AbortSignal): Promise<readonly Warning[]> {
  const settings = await within(checkTimeoutMs, () => broker.inspect(), stop);
  try {
    const kept = await within(checkTimeoutMs, () => handler.retention(name, stop), stop);
    return [...settings.warnings, ...(kept === undefined ? [] : compare(settings, kept, parkDelayMs))];
  } catch (cause) {
    throw cause instanceof WarifuError && misconfigured.includes(cause.kind) ? new ConfigError(cause.message, { cause }) : cause;
  }
}

/** Repeats the checks until they pass, so that a restart during an outage fetches nothing. */
async function start(loop: Loop): Promise<boolean> {
  for (let n = 0; ; n++) {
    try {
      const warnings = await check(loop.settings, loop.stop.signal);
      for (const { code, message } of warnings) loop.warn("unsafe consumer setting", { code, problem: message });
      return true;
    } catch (error) {
      if (!(await loop.awaitRetry("start", error, n))) return false;
    }
  }
}

async function consume(loop: Loop): Promise<void> {
  const { concurrency, drainTimeoutMs } = loop.settings;
  onAbort(loop.stop.signal, () => {
    void sleep(drainTimeoutMs, loop.abort.signal).then(() => loop.abort.abort());
  });
  await Promise.all([
    new Subscriber(loop, { parked: false, maxInFlight: concurrency }).run(),
    new Subscriber(loop, { parked: true, maxInFlight: Math.min(concurrency, parkedInFlightMax) }).run(),
  ]);
  loop.abort.abort();
}

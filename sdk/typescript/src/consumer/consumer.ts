/** Starts, checks and drains a consumer. */

import { onAbort } from "../runtime/abort.js";
import { ConfigError, type CopyWarning, EndOfReplayError, type Warning } from "./broker.js";
import { check, type Checked } from "./check-settings.js";
import { type HealthCheck, healthCheck } from "./health.js";
import { Loop } from "./loop-state.js";
import { type ConsumerOptions, type ConsumerStats, emptyStats, type Settings, settingsOf, windowSize } from "./options.js";
import { checkOrder } from "./order-choice.js";
import { Replay, ReplayInterruptedError, type ReplayOptions, type ReplayResult } from "./replay.js";
import { beginShutdown } from "./shutdown.js";
import { whileActive } from "./single-active.js";
import { Subscriber } from "./subscriber.js";
import { parkedHeadStartMs } from "./unread-copies.js";
import { startWatchdog } from "./watchdog.js";

/** A consumer loop. */
export interface Consumer {
  /**
   * Consumes until `signal` aborts. It then awaits running handlers, returns the other messages
   * to the broker and resolves. It parks those whose completion Warifu has not confirmed, and the next worker records it.
   * It retries outages of Warifu and the broker for as long as they last.
   *
   * @throws ConfigError, and nothing else.
   */
  run(signal: AbortSignal): Promise<void>;
  /**
   * Handles the dead letters that exist now, as `run` handles messages, and then resolves. It does not republish them
   * to the original queue or topic, so other consumer groups are unaffected. It can run beside `run`.
   *
   * A replay has no retry period. `Consumer.Replay` in the Go package `sdk/go/consumer` describes interrupted replays
   * and CRASHED dead letters.
   *
   * @throws ConfigError, or ReplayInterruptedError if `signal` aborts or the broker connection fails. Unprocessed dead
   * letters stay, so it is safe to call again.
   */
  replay(options?: ReplayOptions, signal?: AbortSignal): Promise<ReplayResult>;
  /** Compares the broker's settings with the consumer's policy. `run` does the same at start and logs the warnings. */
  check(): Promise<readonly Warning[]>;
  /**
   * Checks how safely the broker stores parked and dead-lettered messages. `run` logs these warnings too. `check` does
   * not return them.
   */
  checkCopies(): Promise<readonly CopyWarning[]>;
  /** Returns the current metrics. */
  stats(): ConsumerStats;
}

/**
 * How many parked messages are held at once while they wait for their next try. It can be low, because they arrive in
 * the order in which they are due.
 */
const parkedInFlightMax = 16;

/**
 * Creates a consumer. It connects to nothing.
 *
 * @throws ConfigError with every invalid option.
 */
export function createConsumer(options: ConsumerOptions): Consumer & HealthCheck {
  const settings = settingsOf(options);
  const counters = emptyStats();
  const lasting = {};
  let subscribers: readonly Subscriber[] = [];
  let running: Loop | undefined;
  return {
    ...healthCheck(() => running),
    check: async () => (await checkAll(settings, new AbortController().signal)).warnings,
    checkCopies: async () => (await check(settings, new AbortController().signal)).copyWarnings ?? [],
    replay: (selection = {}, signal) => replay(settings, selection, signal),
    stats: () => {
      const stats = { ...counters, ...(settings.singleActive && { standby: running?.standby === true }) };
      for (const subscriber of subscribers) subscriber.addGauges(stats);
      return stats;
    },
    run: async (signal) => {
      if (subscribers.length > 0) throw new ConfigError("the consumer is already running");
      try {
        // Only a worker that loses its term starts another loop.
        while (!signal.aborted) {
          running = new Loop(settings, counters, undefined, lasting);
          subscribers = [
            new Subscriber(running, "source", windowSize(settings)),
            new Subscriber(running, "parking", Math.min(windowSize(settings), parkedInFlightMax)),
          ];
          await runLoop(running, subscribers, signal);
        }
      } finally {
        subscribers = [];
        running = undefined;
      }
    },
  };
}

async function runLoop(loop: Loop, subscribers: readonly Subscriber[], signal: AbortSignal): Promise<void> {
  const removeListener = onAbort(signal, () => loop.stop.abort());
  const consumeAll = (): Promise<void> => consume(loop, subscribers);
  try {
    if (await start(loop)) await (loop.settings.singleActive ? whileActive(loop, consumeAll) : consumeAll());
  } finally {
    removeListener();
  }
  if (loop.stop.signal.reason instanceof ConfigError) throw loop.stop.signal.reason;
}

async function checkAll(settings: Settings, stop: AbortSignal): Promise<Checked> {
  const checked = await check(settings, stop);
  await checkOrder(settings, checked, stop);
  return checked;
}

async function replay(settings: Settings, options: ReplayOptions, signal: AbortSignal | undefined): Promise<ReplayResult> {
  const [state, stats] = [new Replay(options), emptyStats()];
  // Unlike `run`, do not stop after many messages without an event ID, and do not pause after consecutive failures.
  // Both are normal among dead letters, and a message that fails is only dead-lettered again. It has had its retry
  // period, too.
  const loop = new Loop({ ...settings, maxMissingIds: Infinity, maxPauseMs: 0, retryPeriodMs: 0 }, stats, state);
  const removeListener = onAbort(signal, () => loop.stop.abort(signal?.reason));
  try {
    signal?.throwIfAborted();
    const broker = await check(settings, loop.stop.signal);
    if (broker.replay !== true) throw new ConfigError("the broker adapter cannot read dead letters; upgrade it");
    loop.begin(broker);
    await consume(loop, [new Subscriber(loop, "deadLetter", windowSize(settings))]);
  } catch (error) {
    loop.stop.abort(error);
  }
  removeListener();
  const { skipped, deadLettered, parked } = stats;
  const result = { replayed: loop.accepted() + skipped, failed: deadLettered, parked, kept: state.kept };
  const cause: unknown = loop.stop.signal.reason;
  if (cause instanceof EndOfReplayError) return result;
  throw cause instanceof ConfigError ? cause : new ReplayInterruptedError(result, cause);
}

/** Retries `check` until it succeeds, so that a consumer that starts during an outage fetches no messages. */
async function start(loop: Loop): Promise<boolean> {
  for (let n = 0; ; n++) {
    try {
      const checked = await checkAll(loop.settings, loop.stop.signal);
      const { warnings, copyWarnings = [] } = checked;
      loop.begin(checked);
      for (const { code, message } of [...warnings, ...copyWarnings]) loop.warn("unsafe consumer setting", { code, problem: message });
      return true;
    } catch (error) {
      loop.afterOutage = true;
      if (!(await loop.awaitRetry("start", error, n))) return false;
    }
  }
}

async function consume(loop: Loop, subscribers: readonly Subscriber[]): Promise<void> {
  loop.parkedReadAt = performance.now() + parkedHeadStartMs(loop.broker);
  const timers = [startWatchdog(loop, subscribers.map(({ window }) => window))];
  onAbort(loop.stop.signal, () => timers.push(...beginShutdown(loop)));
  await Promise.all(subscribers.map((subscriber) => subscriber.run()));
  for (const stop of timers) stop();
  loop.abort.abort();
}

/**
 * Support for workerd, the runtime of Cloudflare Workers. There, every timer, connection and promise belongs to the
 * request that created it. When that request ends, its code stops without an error and without running `finally`. So a
 * request must never wait for another one's work, and shared state must survive the loss of any request.
 */

import { sleep } from "./clock.js";

export const onWorkerd = /* @__PURE__ */ Reflect.has(globalThis, "WebSocketPair");

const heartbeatMs = 1000;
/** Work without a heartbeat for this long has ended with its request. */
const silenceMs = 3000;
/** Lets overdue heartbeats run, in case the event loop was blocked. */
const confirmMs = 100;

interface Task {
  seenMs: number;
  readonly onLost: (() => unknown) | undefined;
}

const tasks = new Set<Task>();
/** A time and not a flag, because the request that runs a check can end too. */
let nextCheckMs = 0;

/**
 * On workerd, keeps the current request alive until `work` settles, even if its response is sent or its client leaves.
 * The platform can end it anyway, as Cloudflare does after 30 s. A later request then calls `onLost`. Returns `work`.
 */
export function keepAlive<T>(work: Promise<T>, onLost?: () => unknown): Promise<T> {
  if (!onWorkerd) return work;
  recoverLostWork();
  const task = { seenMs: Date.now(), onLost };
  const heartbeat = setInterval(() => (task.seenMs = Date.now()), heartbeatMs);
  const end = (): void => {
    clearInterval(heartbeat);
    tasks.delete(task);
  };
  tasks.add(task);
  waitUntil(work.then(end, end));
  return work;
}

/**
 * Calls `onLost` for work whose request has ended. Calls share one check, because on a busy event loop all work looks
 * silent, and a timer for each call and task would make the loop busier still.
 */
export function recoverLostWork(): void {
  const now = Date.now();
  if (tasks.size === 0 || now < nextCheckMs) return;
  nextCheckMs = now + confirmMs;
  const check = (task: Task): unknown => now - task.seenMs > silenceMs && tasks.delete(task) && task.onLost?.();
  waitUntil(sleep(confirmMs).then(() => Promise.all([...tasks].map(check))));
}

/**
 * The first calls import the function. That takes a turn of the event loop, which a call to the server allows for. The
 * specifier is not a literal, because bundlers for other platforms would fail to resolve it.
 */
let waitUntil = (work: Promise<unknown>, specifier = "cloudflare:workers"): void => {
  import(/* webpackIgnore: true */ /* @vite-ignore */ specifier)
    .then((workers: { waitUntil?: typeof waitUntil }) => workers.waitUntil && (waitUntil = workers.waitUntil)(work))
    .catch(() => undefined); // an emulator may lack the module
};

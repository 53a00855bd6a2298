import { afterEach, expect, it, onTestFinished, vi } from "vitest";
import { idempotent } from "../../src/fetch.js";
import { createMemoryServer } from "../../src/testing.js";
import { waitUntil } from "../time.js";
import { middlewareOptions } from "./apps.js";
import { deferred } from "./memory.js";

// Tests retries of an HTTP request whose first handler is still running. The lease is 30 s.
afterEach(() => vi.useRealTimers());

/**
 * Starts a request whose handler ignores its signal, and responds with `status` after `finish`. Later runs respond with 200.
 * With `delayRetry`, it also starts a retry whose claim is held back until that promise resolves.
 */
async function slowRequest(status: number, delayRetry?: Promise<void>) {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"], shouldAdvanceTime: true });
  const server = createMemoryServer();
  const backend = server.client();
  onTestFinished(() => backend.close());
  const [started, finish] = [deferred(), deferred()];
  const handler = vi.fn(() => Promise.resolve(new Response())).mockImplementationOnce(async () => {
    started.resolve();
    await finish.promise;
    return new Response("first", { status });
  });
  const app = idempotent(middlewareOptions({ backend }), handler);
  const post = async (): Promise<number> =>
    (await app(new Request("http://service/", { method: "POST", headers: { "Idempotency-Key": "k1" } }))).status;
  // This retry passes the middleware before the handler starts, and reaches the server later.
  const [passed, claim] = [deferred(), backend.do.bind(backend)];
  if (delayRetry) {
    vi.spyOn(backend, "do").mockImplementationOnce(async (...args) => {
      passed.resolve();
      await delayRetry;
      return claim(...args);
    });
  }
  const retry = delayRetry && post();
  if (delayRetry) await passed.promise;
  const first = post();
  await started.promise;
  const elapse = async (seconds: number): Promise<void> => {
    server.clock.advance(seconds * 1000);
    await vi.advanceTimersByTimeAsync(seconds * 1000);
  };
  return { server, handler, post, first, retry, elapse, finish: finish.resolve };
}

it("a retry does not repeat a running handler whose lease expired during an outage", async () => {
  const running = await slowRequest(201);
  const outage = running.server.storeOutage();
  await running.elapse(34);
  outage.end();
  await running.elapse(60);
  const retry = await running.post();
  running.finish();
  // The retry gets 409 while the handler runs. The first request then gets its 201, and a later retry replays it.
  expect([retry, await running.first, await running.post()]).toStrictEqual([409, 201, 201]);
  expect(running.handler).toHaveBeenCalledOnce();
});

it("a response is stored once the store recovers, minutes after the handler finished", async () => {
  const running = await slowRequest(201);
  const outage = running.server.storeOutage();
  await running.elapse(33);
  running.finish();
  await running.elapse(300);
  // The first client gets 503 because its response could not be stored. The later 201 is its replay: a new run gives 200.
  expect(await running.first).toBe(503);
  outage.end();
  await running.elapse(60);
  expect(await running.post()).toBe(201);
});

// Columns: the first handler's status, the retry's status and the number of handler runs.
it.each([[201, 201, 1], [402, 402, 1], [500, 200, 2]])("a retry that takes over from a %i gets %i", async (status, want, runs) => {
  const arrives = deferred();
  const running = await slowRequest(status, arrives.promise);
  running.server.clock.advance(31_000);
  arrives.resolve();
  await waitUntil(() => running.server.requests("claim") === 2);
  await running.elapse(1);
  running.finish();
  expect([await running.retry, await running.post(), running.handler.mock.calls.length]).toStrictEqual([want, want, runs]);
  await running.first;
}); // prettier-ignore

// A stalled server could grant the retry's claim after its caller has given up, which would supersede the first run.
it("a retry of a running request sends no claim", async () => {
  const running = await slowRequest(201);
  const retry = await running.post();
  running.finish();
  expect([retry, await running.first, running.server.requests("claim")]).toStrictEqual([409, 201, 1]);
});

it("a hung handler blocks retries for 15 minutes", async () => {
  const running = await slowRequest(201);
  await running.elapse(34);
  const early = await running.post();
  await running.elapse(15 * 60);
  const late = await running.post();
  running.finish();
  // The late retry runs the handler again. The hung handler can then no longer store its response.
  expect([early, late, await running.first]).toStrictEqual([409, 200, 503]);
});

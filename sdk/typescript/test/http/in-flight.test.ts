import { afterEach, expect, it, onTestFinished, vi } from "vitest";
import { idempotent } from "../../src/fetch.js";
import { createMemoryServer } from "../../src/testing.js";
import { waitUntil } from "../time.js";
import { options } from "./apps.js";
import { signal } from "./memory.js";

afterEach(() => vi.useRealTimers());

/** Starts a request whose handler ignores its signal. Later runs respond with 200. */
async function slowRequest(status: number, delayRetry?: Promise<void>) {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"], shouldAdvanceTime: true });
  const server = createMemoryServer();
  const backend = server.client();
  onTestFinished(() => backend.close());
  const [started, finish] = [signal(), signal()];
  const handler = vi.fn(() => Promise.resolve(new Response())).mockImplementationOnce(async () => {
    started.come();
    await finish.came;
    return new Response("first", { status });
  });
  const app = idempotent(options({ backend }), handler);
  const post = async (): Promise<number> =>
    (await app(new Request("http://service/", { method: "POST", headers: { "Idempotency-Key": "k1" } }))).status;
  // This retry passes the middleware before the handler starts, and reaches the server later.
  const [passed, claim] = [signal(), backend.do.bind(backend)];
  if (delayRetry) {
    vi.spyOn(backend, "do").mockImplementationOnce(async (...args) => {
      passed.come();
      await delayRetry;
      return claim(...args);
    });
  }
  const retry = delayRetry && post();
  if (delayRetry) await passed.came;
  const first = post();
  await started.came;
  const elapse = async (seconds: number): Promise<void> => {
    server.clock.advance(seconds * 1000);
    await vi.advanceTimersByTimeAsync(seconds * 1000);
  };
  return { server, handler, post, first, retry, elapse, finish: finish.come };
}

it("a retry does not repeat a handler that an outage has cost its lease", async () => {
  const r = await slowRequest(201);
  const outage = r.server.storeOutage();
  await r.elapse(34);
  outage.end();
  await r.elapse(60);
  const retry = await r.post();
  r.finish();
  expect([retry, await r.first, await r.post()]).toStrictEqual([409, 201, 201]);
  expect(r.handler).toHaveBeenCalledOnce();
});

it("a response is stored after an outage that outlasts it by minutes", async () => {
  const r = await slowRequest(201);
  const outage = r.server.storeOutage();
  await r.elapse(33);
  r.finish();
  await r.elapse(300);
  expect(await r.first).toBe(503);
  outage.end();
  await r.elapse(60);
  expect(await r.post()).toBe(201);
});

it.each([[201, 201, 1], [402, 402, 1], [500, 200, 2]])("a retry that takes over from a %i gets %i", async (status, want, runs) => {
  const arrives = signal();
  const r = await slowRequest(status, arrives.came);
  r.server.clock.advance(31_000);
  arrives.come();
  await waitUntil(() => r.server.requests("claim") === 2);
  await r.elapse(1);
  r.finish();
  expect([await r.retry, await r.post(), r.handler.mock.calls.length]).toStrictEqual([want, want, runs]);
  await r.first;
}); // prettier-ignore

// A frozen server grants an abandoned claim when it resumes, which would supersede the first run.
it("a retry of a running request sends no claim", async () => {
  const r = await slowRequest(201);
  const retry = await r.post();
  r.finish();
  expect([retry, await r.first, r.server.requests("claim")]).toStrictEqual([409, 201, 1]);
});

it("a hung handler blocks retries for 15 minutes", async () => {
  const r = await slowRequest(201);
  await r.elapse(34);
  const early = await r.post();
  await r.elapse(15 * 60);
  const late = await r.post();
  r.finish();
  expect([early, late, await r.first]).toStrictEqual([409, 200, 503]);
});

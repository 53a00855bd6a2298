import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { type Client, type ClientOptions, type Completion, type Journal, reject, type WarifuEvent } from "../../src/index.js";
import { doJSON } from "../../src/json.js";
import { flushReports, observe, observeStats, type ObserveStats } from "../../src/observe.js";
import { type ConsumerPolicy, createMemoryServer, type MemoryServer } from "../../src/testing.js";

// In observe mode every handler runs. The client reports each run to the server, and counts what it would have decided.
beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const zeroStats = { recorded: 0, duplicates: 0, mismatches: 0, tooOld: 0, inDoubt: 0, unusable: 0, dropped: 0, waiting: 0 };
const event = (id: string, content = 1): WarifuEvent =>
  ({ consumer: "c", id, digests: [{ scheme: "s", value: Uint8Array.of(content) }] });

/** Advances the timers until the work ends. */
async function runTimersUntil<T>(work: Promise<T>): Promise<T> {
  const done = vi.fn();
  void work.then(done, done);
  for (await vi.advanceTimersByTimeAsync(0); done.mock.calls.length === 0; ) await vi.advanceTimersByTimeAsync(10);
  return work;
}

function setup(policy: ConsumerPolicy = {}, options: ClientOptions = {}) {
  const [server, warn] = [createMemoryServer(), vi.fn<(text: string) => void>()];
  server.consumer("c", policy);
  const client = server.client({ observe, logger: { debug: vi.fn(), warn }, ...options });
  /** Returns the delay that `do` added. */
  const run = async (e: WarifuEvent, completion: Completion = {}): Promise<number> => {
    const [handler, startMs] = [vi.fn(() => completion), Date.now()];
    expect(await runTimersUntil(client.do(e, handler))).toMatchObject({ decision: "UNPROTECTED", accepted: true });
    expect(handler).toHaveBeenCalledExactlyOnceWith(expect.objectContaining({ observed: true }), expect.anything());
    return Date.now() - startMs;
  };
  const expectStats = (want: Partial<ObserveStats>) => expect(observeStats(client)).toEqual({ ...zeroStats, ...want });
  return { server, client, warn, run, expectStats };
}

async function replayed(client: Client, e: WarifuEvent) {
  const result = await runTimersUntil(client.do(e, () => ({ body: "ran again" })));
  return result.decision === "DUPLICATE" ? { ...result.stored, body: new TextDecoder().decode(result.stored.body) } : result;
}

test("events recorded in observe mode replay for an enforcing client", async () => {
  const { server, client, run, expectStats } = setup({ hold: true, resultBytesMax: 1024 });
  await run(event("a"), { body: "first" });
  await run(event("a"), { body: "second" });
  await run(event("a", 2));
  await run(event("large"), { body: new Uint8Array(2048) });
  await expect(runTimersUntil(client.do(event("failed"), () => Promise.reject(new RangeError())))).rejects.toThrow(RangeError);
  await runTimersUntil(client.do(event("rejected"), () => Promise.reject(reject())));
  await runTimersUntil(flushReports(client, 3_600_000));
  // "a", "large" and "rejected" are recorded. A handler that fails is not reported.
  expectStats({ recorded: 3, duplicates: 1, mismatches: 1 });
  expect(server.lookup("c", "failed").state).toBe("ABSENT");
  expect(await replayed(server.client(), event("a"))).toMatchObject({ body: "first" });
  expect(await replayed(server.client(), event("large"))).toMatchObject({ omitted: "TOO_LARGE" });
  expect(await replayed(server.client(), event("rejected"))).toMatchObject({ outcome: "REJECTED" });
});

test("bad input fails no handler, and is logged once", async () => {
  const { client, warn, run, expectStats } = setup({ digestRequired: true });
  const untyped = [{ ...event("a"), id: undefined }, { ...event("a"), time: "now" }] as unknown as WarifuEvent[];
  for (const e of [event(""), event("\ud800"), { consumer: "c", id: "a" }, ...untyped, { ...event("old"), time: new Date(1e12) }]) await run(e);
  await run(event("bad result"), { contentType: "\n" });
  expect(await runTimersUntil(doJSON(client, event("bad JSON"), () => 1n))).toMatchObject({ is: "VALUE", value: 1n });
  await runTimersUntil(flushReports(client, 3_600_000));
  // The 7 unusable inputs are 5 events and 2 results. The events of those 2 results are still recorded.
  expectStats({ recorded: 2, tooOld: 1, unusable: 7 });
  expect(warn.mock.calls.filter(([text]) => text.includes("unusable"))).toHaveLength(1);
});

test.each([
  ["unreachable", (s: MemoryServer) => s.unavailable(0)],
  ["hung", (s: MemoryServer) => s.slow(0, 3_600_000)],
  ["without its store", (s: MemoryServer) => s.storeOutage()],
])("a server that is %s adds little delay, and gets the reports later", async (_, fault) => {
  const { server, run, expectStats } = setup({ onUnavailable: "FAIL_OPEN" });
  const down = fault(server);
  let delayMs = 0;
  for (let i = 0; i < 60; i++) {
    delayMs += await run(event(String(i)));
    await vi.advanceTimersByTimeAsync(500);
  }
  expect(delayMs).toBeLessThanOrEqual(100);
  expectStats({ waiting: 60 });
  down.end();
  await vi.advanceTimersByTimeAsync(60_000);
  expectStats({ recorded: 60 });
  await run(event("prompt")); // the last of those reports may have needed a retry, and so counted as slow
  await vi.advanceTimersByTimeAsync(10);
  server.slow(1, 50);
  // Once the server is healthy, `do` waits for its report again.
  expect(await run(event("after"))).toBe(50);
});

test("reports are bounded, and a closed client still runs the handler", async () => {
  const { client, run, expectStats } = setup({}, { apiKey: "wrong", closeTimeoutMs: 1 });
  for (let i = 0; i < 130; i++) await run(event(String(i)), { body: new Uint8Array(512 << 10) });
  // The queue's 64 MiB hold 127 reports of just over 512 KiB.
  expectStats({ waiting: 127, dropped: 3 });
  await runTimersUntil(client.close());
  await run(event("closed"));
  expectStats({ dropped: 131 }); // all 130, and the run after close
});

test("close flushes the reports", async () => {
  const { server, client, run } = setup();
  const down = server.unavailable(0);
  await run(event("a"));
  await vi.advanceTimersByTimeAsync(60_000);
  setTimeout(() => down.end(), 1000);
  await runTimersUntil(client.close());
  expect(server.lookup("c", "a").state).toBe("COMPLETED");
});

// The journal is the client's local log of runs that the server has not recorded yet.
test("the journal keeps a report until it is delivered, by this client or the next", async () => {
  const entries = new Map<number, Uint8Array>();
  const journal: Journal = {
    place: "map",
    bytesMax: 1 << 20,
    recover: () => [...entries].map(([id, data]) => ({ id, data })),
    put: (id, data) => Promise.resolve(void entries.set(id, data)),
    remove: (ids) => Promise.resolve(void ids.map((id) => entries.delete(id))),
    close: () => Promise.resolve(),
  };
  const { server, client, run, expectStats } = setup({}, { journal });
  server.unavailable(0);
  await run(event("a"));
  await vi.advanceTimersByTimeAsync(1000);
  expect(entries.size).toBe(1);
  server.heal();
  await vi.advanceTimersByTimeAsync(60_000);
  expect(entries.size).toBe(0);
  server.unavailable(0);
  await run(event("b"), { body: "kept" });
  await runTimersUntil(client.close());
  expectStats({ recorded: 1 });
  server.heal();
  const next = server.client({ journal });
  onTestFinished(() => void next.close());
  expect(await replayed(next, event("b"))).toMatchObject({ body: "kept" });
});

test.each([[300, 300], [60_000, 500]])("during a journal write of %d ms, do waits %d ms", async (writeMs, waitMs) => {
  const put = () => new Promise<void>((resolve) => setTimeout(resolve, writeMs));
  const done = () => Promise.resolve();
  const { server, run } = setup({}, { journal: { place: "slow", bytesMax: 1 << 20, recover: () => [], put, remove: done, close: done } });
  server.unavailable(0);
  await run(event("a"));
  expect(await run(event("b"))).toBe(waitMs);
});

test("a report waits for an enforcing worker that holds the event", async () => {
  const { server, run, expectStats } = setup({ hold: true });
  const enforcing = server.client();
  const claim = await runTimersUntil(enforcing.claim(event("a")));
  await run(event("a"));
  await vi.advanceTimersByTimeAsync(10_000);
  expectStats({ waiting: 1 });
  if (claim.decision === "GRANTED") await runTimersUntil(enforcing.release(claim.grant));
  await vi.advanceTimersByTimeAsync(10_000);
  expect(server.lookup("c", "a").state).toBe("COMPLETED");
});

test("claim, complete and record observe too", async () => {
  const { client, expectStats } = setup();
  for (let i = 0; i < 2; i++) {
    const claim = await client.claim(event("a"));
    if (claim.decision === "UNPROTECTED" && claim.grant) await runTimersUntil(client.complete(claim.grant));
  }
  expect(await runTimersUntil(client.record(event("a", 2), {}))).toMatchObject({ decision: "GRANTED" });
  expectStats({ recorded: 1, duplicates: 1, mismatches: 1 });
});

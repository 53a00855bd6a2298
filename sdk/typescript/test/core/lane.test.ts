/**
 * Tests the shared lane, in which a lightly loaded client sends a batch of claims and a batch of completions as one request.
 * The fake transport records such a pair as "claim 2,3 + complete 1".
 */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { type ClientOptions, configOf } from "../../src/api/options.js";
import { Batcher } from "../../src/batch/batch.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import { CallRunner } from "../../src/retry/retry.js";
import { deadlineOnly, unbounded } from "../../src/runtime/call-scope.js";
import { leaseClock } from "../../src/runtime/clock.js";
import { Breaker } from "../../src/transport/breaker.js";
import { NetworkError, StreamLostError } from "../../src/transport/rpc-error.js";
import type { RPC } from "../../src/transport/rpc.js";

/** `pairs` is whether the transport pairs calls, which it does only for a near server. */
function setUp(pairs = true, options: ClientOptions = {}) {
  const requests: string[] = [];
  const responders: (() => void)[] = [];
  const pair = <T>(makeCalls: () => T): T => {
    const before = requests.length;
    const result = makeCalls();
    requests.push(requests.splice(before).join(" + "));
    return result;
  };
  const config = configOf({ url: "http://127.0.0.1", apiKey: "key", ...options });
  const runner = new CallRunner(config, {} as RPC, new RetryBudget(0, 0), new Breaker(), { pairs, pair });
  const batcher = (op: "claim" | "complete") =>
    new Batcher<number, object, object>(runner, {
      op,
      send: (items) => {
        requests.push(`${op} ${items.join()}`);
        return new Promise((resolve) => responders.push(() => resolve(items.map(() => ({})))));
      },
      read: () => ({}),
    });
  const [completes, claims] = [batcher("complete"), batcher("claim")];
  const respond = async () => {
    for (const responder of responders.splice(0)) responder();
    await vi.advanceTimersByTimeAsync(0);
  };
  const claim = (n: number) => claims.do(unbounded, n, 1);
  const complete = (n: number, scope = unbounded) => completes.do(scope, n, 1);
  return { requests, respond, claim, complete };
}

beforeEach(() => void vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "Date", "performance"] }));
afterEach(() => void vi.useRealTimers());

test("claims that queue behind a request are paired with its caller's completion", async () => {
  const { requests, respond, claim, complete } = setUp();
  void claim(1).then(async () => {
    for (let turn = 0; turn < 20; turn++) await Promise.resolve(); // the layers of `do`, and a quick handler
    return complete(1);
  });
  await vi.advanceTimersByTimeAsync(0);
  void Promise.all([claim(2), claim(3)]);
  await vi.advanceTimersByTimeAsync(49);
  await respond();
  await respond();
  expect([requests, vi.getTimerCount()]).toEqual([["claim 1", "claim 2,3 + complete 1"], 0]);
});

test("a stuck claim holds a completion back for 50 ms", async () => {
  const { requests, claim, complete } = setUp();
  void claim(1);
  await vi.advanceTimersByTimeAsync(0);
  void complete(2);
  await vi.advanceTimersByTimeAsync(50);
  expect(requests).toEqual(["claim 1", "complete 2"]);
});

// Columns: name, whether the transport pairs calls, the client's options and the number of claims.
test.each<[string, boolean, ClientOptions, number]>([
  ["the server is far", false, {}, 1],
  ["the program sets the senders", true, { batching: { senders: 2 } }, 1],
  ["there are many calls", true, {}, 8],
])("claims and completions are sent separately if %s", async (_, pairs, options, claims) => {
  const { requests, claim, complete } = setUp(pairs, options);
  const items = Array.from({ length: claims }, (_, n) => n);
  void Promise.all([...items.map(claim), complete(9)]);
  await vi.advanceTimersByTimeAsync(0);
  expect(requests.sort()).toEqual([`claim ${items.join()}`, "complete 9"]);
});

test("calls that do not fit into the lane's batch do not wait", async () => {
  const { requests, claim } = setUp(true, { batching: { itemsMax: 1 } });
  void Promise.all([claim(1), claim(2)]);
  await vi.advanceTimersByTimeAsync(0);
  expect(requests).toEqual(["claim 1", "claim 2"]);
});

test.each([
  [StreamLostError, false],
  [NetworkError, true],
])("slow failures with %o open the breaker: %s", async (Failure, opens) => {
  const config = configOf({ url: "http://127.0.0.1", apiKey: "key", retry: { tries: 1 } });
  const runner = new CallRunner(config, {} as RPC, new RetryBudget(0, 0), new Breaker());
  const send = () => new Promise<never>((_, reject) => setTimeout(reject, 2000, new Failure("reset")));
  const claims = new Batcher<number, object, object>(runner, { op: "claim", send, read: () => ({}) });
  for (const item of [1, 2]) {
    const result = claims.do(unbounded, item, 1);
    await vi.advanceTimersByTimeAsync(2000);
    expect(await result).toMatchObject({ kind: "UNAVAILABLE", notApplied: false });
  }
  expect(runner.breaker.open).toBe(opens);
});

test("a call without a signal ends at its deadline", async () => {
  const { complete } = setUp();
  const result = complete(1, deadlineOnly(leaseClock() + 10_000));
  await vi.advanceTimersByTimeAsync(10_000);
  expect(await result).toMatchObject({ kind: "UNAVAILABLE", notApplied: false, cause: { name: "TimeoutError" } });
});

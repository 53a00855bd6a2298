/** Steps in `do`, under faults. The Go SDK has the same scenarios. */

import { beforeEach, expect, test, vi } from "vitest";
import { type Grant, type Handler, isRetryable, retryable, step } from "../../src/index.js";
import { doJSON } from "../../src/json.js";
import { observe } from "../../src/observe.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds } from "../consumer/setup.js";
import { all, checkout, fail, granted, notSaved, order, settle } from "./checkout.js";
import { replayManySteps } from "./many.js";

beforeEach(() => void vi.useFakeTimers());

test.each(all.map((name, i) => [name, all.slice(0, i + 1)] as const))("a handler continues after a crash: %s", async (name, done) => {
  const { server, deliver } = checkout();
  const crash = server.crashAfterStep(name);
  await deliver(server.client(), { kind: "LEASE_LOST" }, done);
  await deliver(server.client(), { decision: "IN_PROGRESS" }, done);
  server.clock.advance(60_000);
  await deliver(server.client(), granted, all);
  expect(crash.hits).toBe(1);
});

test.each(all)("lost replies to saves repeat nothing: %s", async (name) => {
  const { server, during, deliver } = checkout();
  during.set(name, () => server.loseReplies(8, "save"));
  await deliver(server.client(), granted, all);
  expect(server.requests("save")).toBe(12);
});

/** Leaves the result of "charge" unconfirmed, and its event in doubt. */
async function cutOffDuringCharge() {
  const env = checkout();
  const link = env.server.newLink();
  const client = link.client();
  env.during.set("charge", () => link.unavailable(0));
  expect(isRetryable(await env.deliver(client, notSaved, ["reserve", "charge"]))).toBe(true);
  await advanceSeconds(300);
  await env.deliver(env.server.client(), { decision: "IN_DOUBT" }, ["reserve", "charge"]);
  link.heal();
  return { ...env, client };
}

test("the result of a held step is resent in the background", async () => {
  const { server, deliver } = await cutOffDuringCharge();
  await advanceSeconds(10);
  await deliver(server.client(), granted, all);
});

test("it is resent before the client's next claim", async () => {
  const { client, deliver } = await cutOffDuringCharge();
  await deliver(client, granted, all);
});

test("it is resent on close", async () => {
  const { server, client, deliver } = await cutOffDuringCharge();
  await settle(client.close());
  await deliver(server.client(), granted, all);
});

test("a client uses a result that came too late", async () => {
  const { server, during, deliver } = checkout();
  const [client, other] = [server.client(), server.client()];
  during.set("reserve", () => {
    server.clock.advance(60_000);
    return other.do(order, fail(retryable("failed"))).catch(() => undefined);
  });
  await deliver(client, { kind: "LEASE_LOST" }, ["reserve"]);
  during.set("mail", fail(retryable("failed")));
  await deliver(client, { cause: "failed" }, ["reserve", "charge"]);
  await deliver(other, granted, all);
});

test("a remembered result does not outlive its record", async () => {
  const { server, deliver } = checkout();
  const client = server.client();
  server.crashAfterStep("reserve");
  await deliver(client, { kind: "LEASE_LOST" }, ["reserve"]);
  server.clock.advance(60_000);
  server.forget(order.consumer, order.id);
  await deliver(client, granted, ["reserve", ...all]);
});

test("a held step does not run unless its start is saved, and its release waits for the report of that", async () => {
  const { server, run, deliver } = checkout({ hold: true });
  const [link, charge] = [server.newLink(), (grant: Grant) => run(grant, "charge")];
  const lost = link.loseReplies(0, "save");
  expect(isRetryable(await deliver(link.client(), { cause: { kind: "UNAVAILABLE" } }, [], {}, charge))).toBe(true);
  expect(link.requests("release")).toBe(0);
  lost.end();
  await advanceSeconds(10);
  await deliver(server.client(), granted, all);
});

test("an unprotected run refuses a held step, and remembers the others", async () => {
  const { server, deliver } = checkout({ onUnavailable: "FAIL_OPEN" });
  const client = server.client();
  await settle(client.policy(order.consumer));
  const outage = server.unavailable(0);
  const error = await deliver(client, { cause: { kind: "UNAVAILABLE" } }, ["reserve"]);
  expect([isRetryable(error), client.unprotected().waiting]).toEqual([true, 1]);
  outage.end();
  await advanceSeconds(60);
  await deliver(client, granted, all);
});

test("an observing client runs every step, and saves none", async () => {
  const { server, deliver } = checkout();
  const client = server.client({ observe, logger: { debug: vi.fn(), warn: vi.fn() } });
  await deliver(client, { decision: "UNPROTECTED" }, all);
  await deliver(client, { decision: "UNPROTECTED" }, [...all, ...all]);
  expect(server.requests("save")).toBe(0);
});

test("an operator's retry runs only the open step again", async () => {
  const { server, during, deliver } = checkout();
  during.set("charge", fail(new Error("timeout")));
  await deliver(server.client(), { kind: "IN_DOUBT", reason: "STEP_OPEN", cause: { message: "timeout" } }, ["reserve"]);
  server.clock.advance(60_000);
  expect(() => server.resolveDone(order.consumer, order.id)).toThrow(Error);
  server.resolveRetry(order.consumer, order.id);
  await deliver(server.client(), granted, all);
  server.forget(order.consumer, order.id);
  await deliver(server.client(), granted, [...all, ...all]);
});

test.each([retryable("released"), new Error("left to expire")])("steps turn an expiry into doubt: %s", async (error) => {
  const { server, during, deliver } = checkout();
  during.set("mail", fail(error));
  await deliver(server.client(), { message: error.message }, ["reserve", "charge"]);
  server.clock.advance(30 * 86_400_000);
  await deliver(server.client(), { decision: "IN_DOUBT" }, ["reserve", "charge"]);
  server.resolveRetry(order.consumer, order.id);
  await deliver(server.client(), granted, all);
});

test("a step's lookup waits for its delay, and gets the key", async () => {
  const { server, deliver } = checkout();
  const keys: string[] = [];
  const handler: Handler = async (grant) => {
    await step(grant, "charge", ({ key }) => Promise.reject(new Error(String(keys.push(key)))), { hold: true });
  };
  const lookup = ({ key }: { key: string }) => ({ found: keys.includes(key), value: 1 });
  for (const outcome of [{ reason: "STEP_OPEN" }, { decision: "IN_PROGRESS" }, granted]) {
    await deliver(server.client(), outcome, [], { stepRecovery: { charge: { delayMs: 60_000, lookup } } }, handler);
    server.clock.advance(50_000);
  }
  expect(keys).toHaveLength(1);
});

test.each([undefined, "receipt", { found: true }, { found: true, value: 1n }])("a lookup's mistake changes nothing: %o", async (answer) => {
  const { server, during, deliver } = checkout();
  during.set("charge", fail(new Error("timeout")));
  await deliver(server.client(), { reason: "STEP_OPEN" }, ["reserve"]);
  server.clock.advance(60_000);
  const stepRecovery = { charge: { delayMs: 0, lookup: () => answer as never } }; // as an untyped caller can
  await deliver(server.client(), { decision: "IN_DOUBT", cause: { name: "TypeError" } }, ["reserve"], { stepRecovery });
});

test("a failed handler waits for its running steps, and starts no more", async () => {
  const { server, during, run, deliver } = checkout();
  during.set("charge", () => sleep(5000)).set("mail", () => sleep(1000).then(fail(retryable("failed"))));
  const handler: Handler = async (grant) => {
    await Promise.all([run(grant, "charge").then(() => run(grant, "reserve")), run(grant, "mail")]);
  };
  expect(isRetryable(await deliver(server.client(), { cause: "failed" }, ["charge"], {}, handler))).toBe(true);
  await deliver(server.client(), granted, ["charge", "reserve", "mail"]);
});

test("a canceled handler's running step still saves its result", async () => {
  const { server, during, deliver } = checkout();
  const cancel = new AbortController();
  during.set("charge", () => cancel.abort("stop"));
  await deliver(server.client(), { cause: "stop" }, ["reserve", "charge"], { signal: cancel.signal });
  await deliver(server.client(), granted, all);
});

test("a typed rejection of doJSON closes a held step", async () => {
  const { server } = checkout();
  const is = (error: unknown) => error instanceof RangeError;
  const rejections = [{ name: "declined", is, encode: () => 0, decode: () => new RangeError() }];
  const handler = (grant: Grant) => step(grant, "charge", fail(new RangeError()), { hold: true });
  expect(await settle(doJSON(server.client(), order, handler, { rejections }))).toMatchObject({ is: "REJECTED" });
  expect(server.lookup(order.consumer, order.id).steps).toMatchObject([{ name: "charge", status: "NO_EFFECT" }]);
});

test("concurrent steps of concurrent events are replayed, and share requests", async () => {
  const { server } = checkout();
  expect(await settle(replayManySteps(() => server.client()))).toBe(1200);
  expect(server.requests("save")).toBeLessThan(50);
});

test("a step needs a handler that is running, and an event without steps makes no save", async () => {
  const { server, effects, run, deliver } = checkout();
  const grants: Grant[] = [];
  await deliver(server.client(), granted, [], {}, (grant) => void grants.push(grant));
  await expect(run(grants[0]!, "mail")).rejects.toMatchObject({ cause: { kind: "CANCELED" } });
  await expect(run({ ...grants[0]! }, "mail")).rejects.toMatchObject({ kind: "INVALID", field: "grant" });
  expect([effects, server.requests()]).toEqual([[], 2]);
});

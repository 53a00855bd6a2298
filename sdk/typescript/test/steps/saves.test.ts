/** Results of steps whose save is late, refused or unanswered. */

import { beforeEach, expect, test, vi } from "vitest";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { type Grant, type Handler, isRetryable, retryable, step } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds } from "../consumer/setup.js";
import { all, checkout, granted, notSaved, order, settle } from "./checkout.js";
import { withFailingSaves } from "./failing-saves.js";

beforeEach(() => void vi.useFakeTimers());

test.each(all.map((name, i) => [name, all.slice(0, i + 1)] as const))("a late save ends the doubt under HOLD: %s", async (name, done) => {
  const { server, during, deliver } = checkout({ hold: true });
  const link = server.newLink();
  during.set(name, () => link.unavailable(0));
  await deliver(link.client(), {}, done);
  await advanceSeconds(300);
  await deliver(server.client(), { decision: "IN_DOUBT" }, done);
  link.heal();
  await advanceSeconds(60);
  await deliver(server.client(), granted, all);
});

test.each(["STORE_FULL", "PERMISSION_DENIED"] as const)("a result is resent after %s, and the release waits for it", async (reason) => {
  const { server, deliver } = checkout({ hold: true });
  const { client, saves, link } = withFailingSaves(server, Reason[reason]);
  expect(isRetryable(await deliver(client, notSaved, ["reserve"]))).toBe(true);
  await advanceSeconds(300);
  expect(link.requests("release")).toBe(0);
  saves.reason = undefined;
  await advanceSeconds(60);
  await deliver(server.client(), granted, all);
});

test.each(["at once", "before the release", "before its resend"])("a result that is refused %s prevents the release", async (when) => {
  const { server, run, deliver } = checkout({ hold: true });
  const { client, saves, link } = withFailingSaves(server, when === "at once" ? Reason.INVALID_FIELD : Reason.STORE_FULL);
  const handler: Handler = (grant) => run(grant, "reserve").finally(async () => {
    if (when !== "before the release") return;
    saves.reason = Reason.INVALID_FIELD;
    await sleep(5000);
  });
  await deliver(client, when === "at once" ? { kind: "INVALID" } : notSaved, ["reserve"], {}, handler);
  saves.reason = Reason.INVALID_FIELD;
  await advanceSeconds(300);
  expect(link.requests("release")).toBe(0);
  await deliver(server.client(), { decision: "IN_DOUBT" }, ["reserve"]);
});

test("the refusal of an inner step leaves the outer one open", async () => {
  const { server, effects, run, deliver } = checkout();
  const handler: Handler = async (grant) => {
    await step(grant, "charge", async () => {
      effects.push("charge");
      await run(grant, "");
    }, { hold: true });
  };
  await deliver(server.client(), { kind: "IN_DOUBT" }, ["charge"], {}, handler);
  await advanceSeconds(300);
  await deliver(server.client(), { decision: "IN_DOUBT" }, ["charge"]);
});

test("a failed save of one remembered result keeps the others", async () => {
  const { server, run, deliver } = checkout({ onUnavailable: "FAIL_OPEN" });
  const client = server.client();
  await settle(client.policy(order.consumer));
  const outage = server.unavailable(0);
  const handler: Handler = async (grant) => {
    if (!grant.unprotected) server.loseReplies(8, "save");
    for (const name of ["reserve", "mail"]) await run(grant, name);
    if (grant.unprotected) throw retryable("failed");
  };
  await deliver(client, { cause: "failed" }, ["reserve", "mail"], {}, handler);
  outage.end();
  await advanceSeconds(60);
  await deliver(client, granted, ["reserve", "mail"], {}, handler);
});

test.each([1, 4, 7, 10, 16, 22, 28])("a do that is canceled after %i s does not wait for a silent save", async (seconds) => {
  const { server, during, run, deliver } = checkout();
  const link = server.newLink();
  during.set("reserve", () => link.slow(0, 3_600_000));
  const handler = (grant: Grant) => run(grant, "reserve").catch(() => Promise.reject(new Error("unmarked"))); // no release follows
  const began = Date.now();
  await deliver(link.client(), { message: "unmarked" }, ["reserve"], { timeoutMs: seconds * 1000 }, handler);
  expect(Date.now() - began).toBeLessThanOrEqual(seconds * 1000 + 2250);
});

test.each([false, true])("close waits for the request of a step that outlives its do: canceled %s", async (canceled) => {
  const { server, during, run, deliver } = checkout({ leaseMs: 600_000 });
  const link = server.newLink();
  const client = link.client();
  const cancel = new AbortController();
  const handler = (grant: Grant) => {
    void run(grant, "reserve").catch(() => undefined);
    if (canceled) cancel.abort();
    throw new Error("failed");
  };
  const closed = new Promise((resolve) => during.set("reserve", async () => {
    await sleep(40_000);
    link.unavailable(3, "save");
    resolve(sleep(1).then(() => client.close()));
  }));
  await deliver(client, { message: "failed" }, [], { signal: cancel.signal }, handler);
  await settle(closed.then(() => link.unavailable(0))); // the process exits
  server.clock.advance(600_000);
  await deliver(server.client(), granted, all);
});

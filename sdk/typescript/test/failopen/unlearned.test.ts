/** Failing open before the policy is known, and where it cannot be. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { Handler } from "../../src/api/call.js";
import { sleep } from "../../src/runtime/clock.js";
import { OnUnavailable, Decision } from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { FailurePolicy } from "../../src/api/policy.js";
import type { Fake } from "./fake.js";
import { event, fakeTime, pass, refreshMs, rpcError, setup, windowMs } from "./fake.js";

beforeEach(fakeTime);
afterEach(() => vi.useRealTimers());

const mustNotRun: Handler = () => {
  throw new Error("the handler ran");
};

function policyAfter(fake: Fake, ms: number, answer: OnUnavailable | ConnectError): void {
  fake.policy = async () => {
    await sleep(ms);
    if (answer instanceof ConnectError) throw answer;
    return answer;
  };
}

const refused = new ConnectError("no", Code.PermissionDenied);
const unavailable = { kind: "UNAVAILABLE", onUnavailable: "FAIL_CLOSED" };

describe("what was done before the policy was known counts when it turns out to be FAIL_OPEN", () => {
  test.each<[string, number, number, "DUPLICATE" | "UNPROTECTED"]>([
    ["learned later", 0, 0, "DUPLICATE"],
    ["learned meanwhile", 2000, 0, "DUPLICATE"],
    ["before the window's end", 0, windowMs - 5000, "DUPLICATE"],
    ["after it", 0, windowMs, "UNPROTECTED"],
  ])("%s", async (_, takesMs, afterMs, want) => {
    const { client, fake } = setup();
    policyAfter(fake, 1000, OnUnavailable.FAIL_OPEN);
    fake.before = async () => { await sleep(takesMs); };
    const done = client.do(event("done"), () => ({ body: "42" }));
    await pass(3 * takesMs + 1);
    expect((await done).decision).toBe("GRANTED");
    const held = client.claim(event("held"));
    await pass(2 * takesMs + 1);
    expect((await held).decision).toBe("GRANTED");
    await pass(1000);
    fake.down();
    expect((await client.claim(event("held"))).decision).toBe("IN_PROGRESS");
    vi.setSystemTime(Date.now() + afterMs);
    const claim = await client.claim(event("done"));
    expect(claim).toMatchObject({ decision: want, local: want === "DUPLICATE" });
  });

  test.each<[string, FailurePolicy, ConnectError | OnUnavailable]>([
    ["a closed client", "FAIL_CLOSED", OnUnavailable.FAIL_OPEN],
    ["a policy that is none", "AS_DECLARED", refused],
    ["a consumer that is closed", "FAIL_OPEN", OnUnavailable.FAIL_CLOSED],
  ])("and nothing is kept for %s", async (_, failurePolicy, answer) => {
    const { client, fake } = setup({ failurePolicy });
    policyAfter(fake, 0, answer);
    const asked = client.policy("billing").catch(() => undefined);
    await pass(1);
    await asked;
    await client.do(event("done"), () => undefined);
    fake.down();
    await expect(client.do(event("done"), mustNotRun)).rejects.toMatchObject(unavailable);
  });
});

describe("a client that is open by itself hears of the policy first", () => {
  test.each<[string, OnUnavailable | ConnectError, boolean]>([
    ["closed", OnUnavailable.FAIL_CLOSED, false],
    ["open", OnUnavailable.FAIL_OPEN, true],
    ["it cannot be had", new ConnectError("down", Code.Unavailable), true],
  ])("%s", async (_, answer, runs) => {
    const { client, fake } = setup({ failurePolicy: "FAIL_OPEN" });
    policyAfter(fake, 100, answer);
    fake.before = () => { throw rpcError(Code.Unavailable, Reason.STORE_UNAVAILABLE); };
    let ran = false;
    const work = client.do(event("e"), () => { ran = true; }).catch((e: unknown) => e);
    await pass(99);
    expect(ran).toBe(false);
    await pass(1);
    expect(await work).toMatchObject(runs ? { decision: "UNPROTECTED" } : unavailable);
    expect(ran).toBe(runs);
  });

  test("nobody waits longer than they have time", async () => {
    const { client, fake } = setup({ failurePolicy: "FAIL_OPEN" });
    policyAfter(fake, 60_000, OnUnavailable.FAIL_OPEN);
    fake.down();
    const began = Date.now();
    const work = client.do(event("e"), mustNotRun, { timeoutMs: 1000 }).catch((e: unknown) => [e, Date.now() - began]);
    await pass(2000);
    expect(await work).toMatchObject([{ kind: "UNAVAILABLE" }, 1000]);
  });
});

describe("who was told that a consumer is closed runs nothing", () => {
  test.each<FailurePolicy>(["AS_DECLARED", "FAIL_OPEN"])("%s", async (failurePolicy) => {
    const { client, fake } = setup({ failurePolicy });
    await client.policy("billing");
    fake.editClaim = (r) => {
      r.decision = Decision.UNPROTECTED;
      delete r.grant;
    };
    await expect(client.do(event("e"), mustNotRun)).rejects.toMatchObject(unavailable); // the server goes by another policy
    fake.editClaim = () => undefined;
    fake.policy = () => { throw refused; };
    await pass(4 * refreshMs); // the second refusal finds nothing known any more
    expect(fake.asked("GetPolicy")).toBeGreaterThan(2);
    fake.down();
    await expect(client.do(event("e"), mustNotRun)).rejects.toMatchObject(unavailable);
  });
});

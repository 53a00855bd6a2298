/**
 * Tests failing open, which runs handlers without a grant during an outage, when the client lacks the consumer's policy.
 * A client has its own `failurePolicy` too. Its default, AS_DECLARED, follows the consumer's.
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import type { Handler } from "../../src/api/call.js";
import { sleep } from "../../src/runtime/clock.js";
import { OnUnavailable, Decision } from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { FailurePolicy } from "../../src/api/policy.js";
import type { FakeServer } from "./fake.js";
import { event, useFakeTime, advanceTime, refreshMs, rpcError, setup, windowMs } from "./fake.js";

beforeEach(useFakeTime);
afterEach(() => vi.useRealTimers());

const mustNotRun: Handler = () => {
  throw new Error("the handler ran");
};

function delayPolicy(fake: FakeServer, ms: number, response: OnUnavailable | ConnectError): void {
  fake.policy = async () => {
    await sleep(ms);
    if (response instanceof ConnectError) throw response;
    return response;
  };
}

const permissionDenied = new ConnectError("no", Code.PermissionDenied);
const unavailable = { kind: "UNAVAILABLE", onUnavailable: "FAIL_CLOSED" };

describe("events handled before the policy arrives are deduplicated locally once it is FAIL_OPEN", () => {
  // Columns: name, the latency of a claim, the time until the redelivery, and its decision during an outage.
  test.each<[string, number, number, "DUPLICATE" | "UNPROTECTED"]>([
    ["the policy arrives after the claim", 0, 0, "DUPLICATE"],
    ["the policy arrives during the claim", 2000, 0, "DUPLICATE"],
    ["just before the end of the redelivery window", 0, windowMs - 5000, "DUPLICATE"],
    ["at the end of the window", 0, windowMs, "UNPROTECTED"],
  ])("%s", async (_, takesMs, afterMs, want) => {
    const { client, fake } = setup();
    delayPolicy(fake, 1000, OnUnavailable.FAIL_OPEN);
    fake.before = async () => { await sleep(takesMs); };
    const done = client.do(event("done"), () => ({ body: "42" }));
    // `do` makes two requests, and `claim` one.
    await advanceTime(3 * takesMs + 1);
    expect((await done).decision).toBe("GRANTED");
    const held = client.claim(event("held"));
    await advanceTime(2 * takesMs + 1);
    expect((await held).decision).toBe("GRANTED");
    await advanceTime(1000);
    fake.down();
    expect((await client.claim(event("held"))).decision).toBe("IN_PROGRESS");
    vi.setSystemTime(Date.now() + afterMs);
    const claim = await client.claim(event("done"));
    expect(claim).toMatchObject({ decision: want, local: want === "DUPLICATE" });
  });

  test.each<[string, FailurePolicy, ConnectError | OnUnavailable]>([
    // Columns: name, the client's failure policy, and the response to GetPolicy.
    ["a FAIL_CLOSED client", "FAIL_CLOSED", OnUnavailable.FAIL_OPEN],
    ["a policy request that is denied", "AS_DECLARED", permissionDenied],
    ["a FAIL_CLOSED consumer", "FAIL_OPEN", OnUnavailable.FAIL_CLOSED],
  ])("but are not cached for %s", async (_, failurePolicy, response) => {
    const { client, fake } = setup({ failurePolicy });
    delayPolicy(fake, 0, response);
    const fetched = client.policy("billing").catch(() => undefined);
    await advanceTime(1);
    await fetched;
    await client.do(event("done"), () => undefined);
    fake.down();
    await expect(client.do(event("done"), mustNotRun)).rejects.toMatchObject(unavailable);
  });
});

describe("a FAIL_OPEN client waits for the policy before it runs a handler unprotected", () => {
  test.each<[string, OnUnavailable | ConnectError, boolean]>([
    // Columns: name, the response to GetPolicy after 100 ms, and whether the handler runs.
    ["the policy is FAIL_CLOSED", OnUnavailable.FAIL_CLOSED, false],
    ["the policy is FAIL_OPEN", OnUnavailable.FAIL_OPEN, true],
    ["the policy is unavailable", new ConnectError("down", Code.Unavailable), true],
  ])("%s", async (_, response, runs) => {
    const { client, fake } = setup({ failurePolicy: "FAIL_OPEN" });
    delayPolicy(fake, 100, response);
    fake.before = () => { throw rpcError(Code.Unavailable, Reason.STORE_UNAVAILABLE); };
    let ran = false;
    const work = client.do(event("e"), () => { ran = true; }).catch((e: unknown) => e);
    await advanceTime(99);
    expect(ran).toBe(false);
    await advanceTime(1);
    expect(await work).toMatchObject(runs ? { decision: "UNPROTECTED" } : unavailable);
    expect(ran).toBe(runs);
  });

  test("but no longer than the caller's timeout", async () => {
    const { client, fake } = setup({ failurePolicy: "FAIL_OPEN" });
    delayPolicy(fake, 60_000, OnUnavailable.FAIL_OPEN);
    fake.down();
    const start = Date.now();
    const work = client.do(event("e"), mustNotRun, { timeoutMs: 1000 }).catch((e: unknown) => [e, Date.now() - start]);
    await advanceTime(2000);
    expect(await work).toMatchObject([{ kind: "UNAVAILABLE" }, 1000]);
  });
});

describe("a client that once fetched a FAIL_CLOSED policy never fails open", () => {
  test.each<FailurePolicy>(["AS_DECLARED", "FAIL_OPEN"])("%s", async (failurePolicy) => {
    const { client, fake } = setup({ failurePolicy });
    await client.policy("billing");
    fake.editClaim = (r) => {
      r.decision = Decision.UNPROTECTED;
      delete r.grant;
    };
    await expect(client.do(event("e"), mustNotRun)).rejects.toMatchObject(unavailable); // the server uses a different policy
    fake.editClaim = () => undefined;
    fake.policy = () => { throw permissionDenied; };
    await advanceTime(4 * refreshMs); // by the second denial, the cached policy has been dropped
    expect(fake.requestCount("GetPolicy")).toBeGreaterThan(2);
    fake.down();
    await expect(client.do(event("e"), mustNotRun)).rejects.toMatchObject(unavailable);
  });
});

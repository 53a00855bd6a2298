/**
 * Checks when a client fails open, against the vectors that the Go SDK also runs. Each consumer here is FAIL_OPEN. A vector's
 * `opens` means that the handler runs although the claim was not granted.
 */

import { Code } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { Reason } from "../../src/gen/warifu/v1/error_pb.js";
import type { ClaimOptions, Client } from "../../src/index.js";
import { retryable } from "../../src/index.js";
import { loadVectors } from "../vectors.js";
import { event, setupFailOpen, useFakeTime, itemError, leaseMs, advanceTime, refreshMs, rpcError } from "./fake.js";

beforeEach(useFakeTime);
afterEach(() => vi.useRealTimers());

const { errors, retries, known } = loadVectors("failopen.json", {
  errors: { reason: "string", code: "string", kind: "string", opens: "boolean" },
  retries: { name: "string", replies: "strings", deadline_ms: "number?", opens: "boolean" },
  known: { seen: "strings", after_ms: "number", opens: "boolean" },
});

/** An enum value by its name in any spelling, or by its number. */
function enumValue<T extends number>(values: Readonly<Record<string, T | string>>, name: string): T {
  const plain = (s: string): string => s.replaceAll("_", "").toLowerCase();
  const value = Number(Object.entries(values).find(([key]) => plain(key) === plain(name))?.[1] ?? name);
  expect(value).not.toBeNaN();
  return value as T; // a newer server may send any number
}

async function deliver(client: Client, id = "e", options?: ClaimOptions): Promise<{ ran: boolean; end: unknown }> {
  let ran = false;
  const end = await client.do(event(id), () => { ran = true; }, options).catch((e: unknown) => e);
  return { ran, end };
}

test("every reason is in the table", () => {
  expect(Object.values(Reason).filter((r) => typeof r === "string" && !errors.some((e) => e.reason === r))).toEqual([]);
});

test.each(errors)("the error $reason, $code fails open only if its vector does", async ({ reason, code, kind, opens }) => {
  // The error fails either the whole request or one item of its batch.
  for (const item of [false, true]) {
    const { client, fake } = await setupFailOpen();
    if (item) fake.claimItemError = () => itemError(code, enumValue<Reason>(Reason, reason));
    else fake.before = () => { throw rpcError(enumValue<Code>(Code, code), enumValue<Reason>(Reason, reason)); };
    const closed = { ran: false, end: { kind, onUnavailable: kind === "UNAVAILABLE" ? "FAIL_CLOSED" : undefined } };
    const open = { ran: true, end: { decision: "UNPROTECTED", accepted: true } };
    // Long enough to open the circuit breaker, if the error counted towards it.
    for (const [n, ms] of [600, 600, 0, 0].entries()) {
      expect(await deliver(client, String(n))).toMatchObject(opens ? open : closed);
      await advanceTime(ms);
    }
    if (!opens) continue;
    // The same error must fail closed once the consumer's policy changes.
    fake.policy = () => pb.OnUnavailable.FAIL_CLOSED;
    await advanceTime(refreshMs);
    expect(await deliver(client)).toMatchObject(closed);
  }
});

// The tries fail with the reasons in `replies`, and the last one repeats. A claim with `waitMs` is not batched.
test.each(retries)("opens as expected after retries: $name", async ({ replies, deadline_ms: timeoutMs = 60_000, opens }) => {
  for (const [rpc, waitMs] of [["BatchClaim", 0], ["Claim", 1000]] as const) {
    const { client, fake } = await setupFailOpen({ retry: { tries: 3 } });
    fake.before = () => {
      const row = errors.find((e) => e.reason === replies[Math.min(fake.requestCount(rpc), replies.length) - 1])!;
      throw rpcError(enumValue<Code>(Code, row.code), enumValue<Reason>(Reason, row.reason), { retryAfterMs: 1000 });
    };
    const work = deliver(client, "e", { waitMs, timeoutMs });
    await advanceTime(3000);
    expect((await work).ran).toBe(opens);
    expect(fake.requestCount(rpc)).toBeGreaterThanOrEqual(replies.length);
  }
});

// `seen` lists how earlier deliveries to this client ended: with a decision, RELEASED, or PENDING (granted, but the completion
// keeps failing). The server is then unreachable, or responds UNPROTECTED.
test.each(known)("opens as expected $after_ms ms after $seen", async ({ seen, after_ms: afterMs, opens }) => {
  for (const reachable of [false, true]) {
    const { client, fake } = await setupFailOpen();
    fake.failOnly("BatchComplete");
    for (const state of seen) {
      fake.records.clear();
      fake.editClaim = (r) => {
        if (state !== "RELEASED" && state !== "PENDING") r.decision = enumValue<pb.Decision>(pb.Decision, state);
      };
      const work = client.do(event("e"), () => {
        if (state === "RELEASED") throw retryable("later");
      }).catch(() => undefined);
      if (state === "PENDING") await advanceTime(leaseMs);
      await work;
    }
    await advanceTime(afterMs);
    fake.editClaim = (r) => { r.decision = pb.Decision.UNPROTECTED; };
    if (!reachable) fake.down();
    expect(await deliver(client)).toMatchObject({ ran: opens, end: opens ? { decision: "UNPROTECTED" } : { kind: "UNAVAILABLE" } });
  }
});

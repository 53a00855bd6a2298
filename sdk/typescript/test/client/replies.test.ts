/** The client rejects a response that is incomplete or about another event, with the error kind REPLY. */

import { create } from "@bufbuild/protobuf";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { textOf } from "../../src/index.js";
import type { ProtectedGrant } from "../../src/index.js";
import { Failure } from "../../src/transport/errors.js";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { readClaim, readLookup } from "../../src/transport/response.js";
import { event, Harness, errorFrom } from "./harness.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => { vi.useRealTimers(); });

type Edit<T> = (r: { -readonly [K in keyof T]: T[K] }) => unknown;

/** Returns the items of a batch response, or none for an unbatched one. */
function results(reply: unknown): readonly { result: { case?: string | undefined; value?: unknown } }[] {
  return (reply as { results?: readonly { result: { case?: string; value?: unknown } }[] }).results ?? [];
}

const claimCorruptions: Readonly<Record<string, readonly [edit: Edit<pb.ClaimResponse>, why: string]>> = {
  "wrong consumer": [(r) => (r.consumer = "another"), "the result is for another event"],
  event: [(r) => (r.eventId = "another"), "the result is for another event"],
  version: [(r) => (r.protocolVersion = 2), "protocol version 2 instead of 1"],
  "no version": [(r) => (r.protocolVersion = 0), "protocol version 0 instead of 1"],
  accepted: [(r) => delete r.accepted, "accepted is missing"],
  "no decision": [(r) => (r.decision = 0), "unknown decision DECISION_UNSPECIFIED"],
  "new decision": [(r) => (r.decision = 99 as pb.Decision), "unknown decision 99"], // from a newer server
  "no grant": [(r) => delete r.grant, "the grant has no fence"],
  "no fence": [(r) => (r.grant!.fence = 0n), "the grant has no fence"],
  "negative fence": [(r) => (r.grant!.fence = -1n), "the grant has no fence"],
  "other attempt": [(r) => (r.grant!.attemptId = "another"), "the grant is for another attempt"],
  recorded: [(r) => (r.grant!.recorded = !r.grant!.recorded), "the grant does not match the claim"],
  "no result": [(r) => (r.decision = pb.Decision.DUPLICATE), "unknown outcome OUTCOME_UNSPECIFIED"],
  "new outcome": [
    (r) => {
      r.decision = pb.Decision.DUPLICATE;
      r.result = create(pb.StoredResultSchema, { outcome: 9 as pb.Outcome }); // from a newer server
    },
    "unknown outcome 9",
  ],
};

describe("an invalid claim response is rejected", () => {
  test.each(Object.entries(claimCorruptions))("%s", async (_, [edit, detail]) => {
    const harness = new Harness();
    harness.editReply = (reply) => {
      // The claim response is either the whole reply or the first item of a batch.
      edit((results(reply)[0]?.result.value ?? reply) as pb.ClaimResponse);
    };
    const refused = { kind: "REPLY", detail, outcomeUnknown: true, op: "claim" };
    expect(await errorFrom(harness.client.claim(event("e")))).toMatchObject(refused);
    expect(await errorFrom(harness.client.claim(event("f"), { waitMs: 1 }))).toMatchObject(refused);
    expect(await errorFrom(harness.client.record(event("g"), {}))).toMatchObject(refused);
    expect(harness.requestCount("BatchClaim") + harness.requestCount("Claim")).toBe(3); // none is resent
    harness.editReply = () => undefined;
    await harness.client.close();
  });
});

type Corruption = (name: string, reply: Record<string, unknown>) => void;

const otherCorruptions: Readonly<Record<string, Corruption>> = {
  consumer: (_, r) => (r["consumer"] = "another"),
  event: (_, r) => (r["eventId"] = "another"),
  version: (_, r) => (r["protocolVersion"] = 9),
  "no status": (name, r) => (r[name === "Lookup" ? "state" : "status"] = 0),
  "an unknown status": (name, r) => (r[name === "Lookup" ? "state" : "status"] = 99),
  empty: (_, r) => { for (const key of Object.keys(r)) if (key !== "$typeName") delete r[key]; },
};

const calls: Readonly<Record<string, (harness: Harness, g: ProtectedGrant) => Promise<unknown>>> = {
  BatchComplete: (harness, g) => harness.client.complete(g),
  Extend: (harness, g) => harness.client.extend(g),
  Release: (harness, g) => harness.client.release(g),
  Lookup: (harness) => harness.client.lookup("billing", "e"),
};

describe.each(Object.entries(calls))("an invalid %s response is rejected", (name, call) => {
  test.each(Object.entries(otherCorruptions))("%s", async (_, corrupt) => {
    const harness = new Harness();
    const grant = await harness.claimGrant("e");
    harness.editReply = (reply) => {
      // The protocol version is on the whole response, and the other fields are on its first item or record.
      const whole = reply as Record<string, unknown>;
      const inner = (results(reply)[0]?.result.value ?? whole["record"]) as Record<string, unknown> | undefined;
      corrupt(name, inner ?? whole);
      if (inner !== undefined) corrupt(name, whole);
    };
    expect(await errorFrom(call(harness, grant))).toMatchObject({ kind: "REPLY", outcomeUnknown: true });
    await harness.client.close();
  });
});

test("a completion response without accepted is rejected", async () => {
  const harness = new Harness();
  const grant = await harness.claimGrant("e");
  harness.editReply = (reply) => { delete (results(reply)[0]!.result.value as pb.CompleteResponse).accepted; }; // its only item
  expect(await errorFrom(harness.client.complete(grant))).toMatchObject({ kind: "REPLY" });
  await harness.client.close();
});

test.each([
  ["fewer", (all: unknown[]) => all.pop(), "1 responses for 2 items"],
  ["more", (all: unknown[]) => all.push(create(pb.BatchClaimResultSchema)), "3 responses for 2 items"],
  ["none", (all: unknown[]) => (all.length = 0), "0 responses for 2 items"],
])("a batch response with the wrong number of results fails every item: %s", async (_, change, detail) => {
  const harness = new Harness();
  harness.editReply = (reply) => { change(results(reply) as unknown[]); }; // modifies the response in place
  const both = [errorFrom(harness.client.claim(event("e"))), errorFrom(harness.client.claim(event("f")))];
  for (const error of await Promise.all(both)) {
    expect(error).toMatchObject({ kind: "REPLY", outcomeUnknown: true, code: "" });
    expect(error.message).toBe(`warifu: claim: invalid response: ${detail}`);
  }
  await harness.client.close();
});

test("an item without a result fails alone", async () => {
  const harness = new Harness();
  harness.editReply = (reply) => { results(reply)[0]!.result = { case: undefined }; };
  const [failed, succeeded] = await Promise.all([errorFrom(harness.client.claim(event("e"))), harness.client.claim(event("f"))]);
  expect(failed).toMatchObject({ kind: "REPLY", detail: "an item has no result" });
  expect(succeeded.decision).toBe("GRANTED");
  await harness.client.close();
});

test("every ResultOmitted value keeps its name, and an unknown one is UNREADABLE", () => {
  const request = { event: event("e"), attemptId: "a", recording: false };
  const read = (resultOmitted: pb.ResultOmitted): string => {
    const claim = readClaim(request, create(pb.ClaimResponseSchema, {
      consumer: "billing", eventId: "e", protocolVersion: 1, accepted: true, decision: pb.Decision.DUPLICATE,
      result: { outcome: pb.Outcome.SUCCEEDED, resultOmitted, result: new Uint8Array([1]) },
    }), 0);
    if (claim instanceof Failure || claim.decision !== "DUPLICATE") throw new Error("no duplicate");
    return claim.stored.omitted;
  };
  for (const [name, n] of Object.entries(pb.ResultOmitted)) {
    if (typeof n === "number") expect(read(n)).toBe(n === pb.ResultOmitted.UNSPECIFIED ? "NONE" : name);
  }
  expect(read(99 as pb.ResultOmitted)).toBe("UNREADABLE"); // from a newer server
});

test("a lookup accepts every known state, and rejects a missing or unknown one", () => {
  const read = (state: pb.State) => {
    const record = { consumer: "c", eventId: "e", state, result: { outcome: pb.Outcome.SUCCEEDED } };
    return readLookup("c", "e", create(pb.LookupResponseSchema, { protocolVersion: 1, record }));
  };
  for (const [name, n] of Object.entries(pb.State)) {
    if (typeof n !== "number") continue;
    expect(read(n)).toMatchObject(n === pb.State.UNSPECIFIED ? { kind: "REPLY", detail: "the state is missing" } : { state: name });
  }
  expect(read(7 as pb.State)).toMatchObject({ kind: "REPLY", detail: "unknown state 7" }); // from a newer server
});

test("a STALE status with an unknown state is still STALE", async () => {
  const harness = new Harness();
  const grant = await harness.claimGrant("e");
  await harness.client.release(grant);
  harness.editReply = (reply) => Object.assign(reply as object, { state: 99 });
  expect(await errorFrom(harness.client.release({ ...grant, fence: 1n }))).toMatchObject({
    kind: "STALE", state: "UNKNOWN", notApplied: true,
  });
  await harness.client.close();
});

test("textOf rejects invalid UTF-8, and keeps a byte order mark", () => {
  expect(() => textOf({ body: new Uint8Array([0xff]) })).toThrow(TypeError);
  expect(textOf({ body: new Uint8Array([0xef, 0xbb, 0xbf, 0x61]) })).toBe("\ufeffa");
});

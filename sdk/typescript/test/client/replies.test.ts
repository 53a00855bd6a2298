/** Whoever answers about something else, or says less than it must, is refused. */

import { create } from "@bufbuild/protobuf";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { textOf } from "../../src/index.js";
import type { ProtectedGrant } from "../../src/index.js";
import { Failure } from "../../src/transport/errors.js";
import * as pb from "../../src/gen/warifu/v1/claim_pb.js";
import { readClaim, readLookup } from "../../src/transport/response.js";
import { event, Scene, thrown } from "./scene.js";

beforeEach(() => { vi.useFakeTimers(); });
afterEach(() => { vi.useRealTimers(); });

type Edit<T> = (r: { -readonly [K in keyof T]: T[K] }) => unknown;

/** Tells the replies apart, which is what the assertions below say. */
function results(reply: unknown): readonly { result: { case?: string | undefined; value?: unknown } }[] {
  return (reply as { results?: readonly { result: { case?: string; value?: unknown } }[] }).results ?? []; // batches have them
}

const claimLies: Readonly<Record<string, readonly [edit: Edit<pb.ClaimResponse>, why: string]>> = {
  consumer: [(r) => (r.consumer = "another"), "the result is for another event"],
  event: [(r) => (r.eventId = "another"), "the result is for another event"],
  version: [(r) => (r.protocolVersion = 2), "protocol version 2 instead of 1"],
  "no version": [(r) => (r.protocolVersion = 0), "protocol version 0 instead of 1"],
  accepted: [(r) => delete r.accepted, "accepted is missing"],
  "no decision": [(r) => (r.decision = 0), "unknown decision DECISION_UNSPECIFIED"],
  "new decision": [(r) => (r.decision = 99 as pb.Decision), "unknown decision 99"], // as a newer server has it
  "no grant": [(r) => delete r.grant, "the grant has no fence"],
  "no fence": [(r) => (r.grant!.fence = 0n), "the grant has no fence"],
  "negative fence": [(r) => (r.grant!.fence = -1n), "the grant has no fence"],
  "other attempt": [(r) => (r.grant!.attemptId = "another"), "the grant is for another attempt"],
  recorded: [(r) => (r.grant!.recorded = !r.grant!.recorded), "the grant does not match the claim"],
  "no result": [(r) => (r.decision = pb.Decision.DUPLICATE), "unknown outcome OUTCOME_UNSPECIFIED"],
  "new outcome": [
    (r) => {
      r.decision = pb.Decision.DUPLICATE;
      r.result = create(pb.StoredResultSchema, { outcome: 9 as pb.Outcome }); // as a newer server has it
    },
    "unknown outcome 9",
  ],
};

describe("claims", () => {
  test.each(Object.entries(claimLies))("%s", async (_, [edit, why]) => {
    const scene = new Scene();
    scene.edit = (reply) => {
      // A claim's reply, alone or the first of a batch.
      edit((results(reply)[0]?.result.value ?? reply) as pb.ClaimResponse);
    };
    const refused = { kind: "REPLY", detail: why, outcomeUnknown: true, op: "claim" };
    expect(await thrown(scene.client.claim(event("e")))).toMatchObject(refused);
    expect(await thrown(scene.client.claim(event("f"), { waitMs: 1 }))).toMatchObject(refused);
    expect(await thrown(scene.client.record(event("g"), {}))).toMatchObject(refused);
    expect(scene.count("BatchClaim") + scene.count("Claim")).toBe(3); // none is sent again
    scene.edit = () => undefined;
    await scene.client.close();
  });
});

type Lie = (name: string, reply: Record<string, unknown>) => void;

const otherLies: Readonly<Record<string, Lie>> = {
  consumer: (_, r) => (r["consumer"] = "another"),
  event: (_, r) => (r["eventId"] = "another"),
  version: (_, r) => (r["protocolVersion"] = 9),
  "no status": (name, r) => (r[name === "Lookup" ? "state" : "status"] = 0),
  "of a newer server": (name, r) => (r[name === "Lookup" ? "state" : "status"] = 99),
  empty: (_, r) => { for (const key of Object.keys(r)) if (key !== "$typeName") delete r[key]; },
};

const calls: Readonly<Record<string, (scene: Scene, g: ProtectedGrant) => Promise<unknown>>> = {
  BatchComplete: (scene, g) => scene.client.complete(g),
  Extend: (scene, g) => scene.client.extend(g),
  Release: (scene, g) => scene.client.release(g),
  Lookup: (scene) => scene.client.lookup("billing", "e"),
};

describe.each(Object.entries(calls))("%s", (name, call) => {
  test.each(Object.entries(otherLies))("%s", async (_, lie) => {
    const scene = new Scene();
    const grant = await scene.granted("e");
    scene.edit = (reply) => {
      // Versions are said by whole replies, everything else by their first item or record.
      const whole = reply as Record<string, unknown>;
      const inner = (results(reply)[0]?.result.value ?? whole["record"]) as Record<string, unknown> | undefined;
      lie(name, inner ?? whole);
      if (inner !== undefined) lie(name, whole);
    };
    expect(await thrown(call(scene, grant))).toMatchObject({ kind: "REPLY", outcomeUnknown: true });
    await scene.client.close();
  });
});

test("a completion says whether its event is accepted", async () => {
  const scene = new Scene();
  const grant = await scene.granted("e");
  scene.edit = (reply) => { delete (results(reply)[0]!.result.value as pb.CompleteResponse).accepted; }; // its only item
  expect(await thrown(scene.client.complete(grant))).toMatchObject({ kind: "REPLY" });
  await scene.client.close();
});

test.each([
  ["fewer", (all: unknown[]) => all.pop(), "1 responses for 2 items"],
  ["more", (all: unknown[]) => all.push(create(pb.BatchClaimResultSchema)), "3 responses for 2 items"],
  ["none", (all: unknown[]) => (all.length = 0), "0 responses for 2 items"],
])("%s answers than items", async (_, change, why) => {
  const scene = new Scene();
  scene.edit = (reply) => { change(results(reply) as unknown[]); }; // the reply itself
  const both = [thrown(scene.client.claim(event("e"))), thrown(scene.client.claim(event("f")))];
  for (const error of await Promise.all(both)) {
    expect(error).toMatchObject({ kind: "REPLY", outcomeUnknown: true, code: "" });
    expect(error.message).toBe(`warifu: claim: invalid response: ${why}`);
  }
  await scene.client.close();
});

test("an item without an answer is that item's failure", async () => {
  const scene = new Scene();
  scene.edit = (reply) => { results(reply)[0]!.result = { case: undefined }; };
  const [lost, had] = await Promise.all([thrown(scene.client.claim(event("e"))), scene.client.claim(event("f"))]);
  expect(lost).toMatchObject({ kind: "REPLY", detail: "an item has no result" });
  expect(had.decision).toBe("GRANTED");
  await scene.client.close();
});

test("every omission of the contract has its name, and a newer one's body is missing", () => {
  const asked = { event: event("e"), attemptId: "a", recording: false };
  const read = (resultOmitted: pb.ResultOmitted): string => {
    const claim = readClaim(asked, create(pb.ClaimResponseSchema, {
      consumer: "billing", eventId: "e", protocolVersion: 1, accepted: true, decision: pb.Decision.DUPLICATE,
      result: { outcome: pb.Outcome.SUCCEEDED, resultOmitted, result: new Uint8Array([1]) },
    }), 0);
    if (claim instanceof Failure || claim.decision !== "DUPLICATE") throw new Error("no duplicate");
    return claim.stored.omitted;
  };
  for (const [name, n] of Object.entries(pb.ResultOmitted)) {
    if (typeof n === "number") expect(read(n)).toBe(n === pb.ResultOmitted.UNSPECIFIED ? "NONE" : name);
  }
  expect(read(99 as pb.ResultOmitted)).toBe("UNREADABLE"); // as a newer server has it
});

test("every state of the contract is read, and no other", () => {
  const read = (state: pb.State) => {
    const record = { consumer: "c", eventId: "e", state, result: { outcome: pb.Outcome.SUCCEEDED } };
    return readLookup("c", "e", create(pb.LookupResponseSchema, { protocolVersion: 1, record }));
  };
  for (const [name, n] of Object.entries(pb.State)) {
    if (typeof n !== "number") continue;
    expect(read(n)).toMatchObject(n === pb.State.UNSPECIFIED ? { kind: "REPLY", detail: "the state is missing" } : { state: name });
  }
  expect(read(7 as pb.State)).toMatchObject({ kind: "REPLY", detail: "unknown state 7" }); // as a newer server has it
});

test("a refusal in a state of a newer server is the refusal all the same", async () => {
  const scene = new Scene();
  const grant = await scene.granted("e");
  await scene.client.release(grant);
  scene.edit = (reply) => Object.assign(reply as object, { state: 99 });
  expect(await thrown(scene.client.release({ ...grant, fence: 1n }))).toMatchObject({ kind: "STALE", state: "UNKNOWN", notApplied: true });
  await scene.client.close();
});

test("a text that is no UTF-8 is refused where it is wanted as text", () => {
  expect(() => textOf({ body: new Uint8Array([0xff]) })).toThrow(TypeError);
  expect(textOf({ body: new Uint8Array([0xef, 0xbb, 0xbf, 0x61]) })).toBe("\ufeffa");
});

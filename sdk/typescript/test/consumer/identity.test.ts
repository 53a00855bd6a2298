import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, jsonField, type Message, messageId } from "../../src/consumer.js";
import { checkId } from "../../src/consumer/event-id.js";
import { decodeIdentity, encodeIdentity } from "../../src/consumer/identity.js";
import { hex, utf8 } from "../../src/encoding/text.js";
import { loadVectors } from "../vectors.js";
import { elapse, rig, sequence } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());
const forged = { "warifu-identity": "id=forged&time=&due=1", "warifu-retry-at": "1", "warifu-reason": "IN_DOUBT" };

test("the header follows the shared vectors", () => {
  const { valid, invalid } = loadVectors("identity.json", {
    valid: { header: "string", id: "string", digests: "strings?", time: "string?" },
    invalid: { header: "string" },
  });
  for (const c of valid) {
    const got = decodeIdentity(c.header);
    const digests = got.content?.digests.map(({ scheme, value }) => `${scheme} ${hex(value)}`);
    expect([got.id, digests, got.content?.time ?? "", encodeIdentity(got)]).toEqual([c.id, c.digests, c.time ?? "", c.header]);
  }
  for (const { header } of invalid) expect(() => decodeIdentity(header), header).toThrow();
});

test("copies keep the original event", async () => {
  const id = " é&due=1\n";
  let runs = 0;
  const r = rig(() => {
    if (++runs === 1) throw new Error("timeout after the charge");
  });
  r.server.consumer("orders", { hold: true });
  const handle = vi.spyOn(r.options.handler, "handle");
  const digests: ConsumerOptions["digests"] = (m) => [{ scheme: "length", value: Uint8Array.of(sequence(m).length) }];
  r.broker.send(["a"], { raw: id, headers: forged });
  const warnings: string[] = [];
  const logger = { warn: (text: string) => void warnings.push(text) };
  r.start({ logger, id: sequence, digests, time: () => new Date(), maxAttempts: 1 });
  await elapse(1);
  r.broker.push("parking", r.broker.queues.deadLetter[0]!);
  await elapse(300);
  expect(runs).toBe(1);
  r.server.resolveRetry("orders", id);
  await elapse(120);
  expect(r.effects).toEqual(["a"]);
  expect(warnings.filter((text) => text.includes("new event ID"))).toHaveLength(1);
  for (const [{ event }] of handle.mock.calls) expect(event).toEqual(handle.mock.calls[0]![0].event);
});

test("a dead letter keeps only what was usable", async () => {
  const r = rig();
  for (const raw of ["", "1"]) r.broker.send(["a"], { raw, headers: forged });
  r.start({ id: sequence, time: ({ raw }) => new Date(raw === "1" ? NaN : 1000), maxMissingIds: Infinity });
  await elapse(1);
  r.broker.push("parking", r.broker.queues.deadLetter[1]!);
  await elapse(1);
  const identities = r.broker.queues.deadLetter.map(({ headers }) => headers["warifu-identity"]);
  expect(identities).toEqual(["id=", "id=1", "id=1&digest=00.length&time=1970-01-01T00:00:01.000Z"]);
  r.expectBroker(3, 3, 0, "INVALID", "NO_ID", "TOO_OLD");
});

test.each([
  { name: "producer's ID", id: messageId(), header: "", known: false, works: true },
  { name: "producer's ID in raw", id: sequence, header: "", known: true, works: true },
  { name: "broker's ID", id: sequence, header: "", known: false, works: false },
  { name: "copied from a producer", id: sequence, header: "id=forged&time=&due=1", known: false, works: false },
  { name: "corrupt", id: messageId(), header: "id=a&digest=x&time=&due=2", known: false, works: false },
])("a parked copy without an identity: $name", async ({ id, header, known, works }) => {
  const r = rig();
  r.server.consumer("orders", { hold: true });
  if (known) {
    await r.claimElsewhere("a");
    r.server.resolveRetry("orders", "a");
  }
  r.broker.send(["a"], { raw: "a", headers: { ...forged, "warifu-identity": header, "warifu-retry-at": "2" } });
  const copy = r.broker.queues.source.pop()!;
  r.broker.push("parking", copy);
  r.start({ id });
  await elapse(60);
  r.expectBroker(1, 1, 0, ...(works ? [] : ["NO_ID"]));
  r.broker.push("parking", copy); // the acknowledgement was lost
  await elapse(180);
  expect(r.effects).toEqual(works ? ["a"] : []);
});

test("an ID is exact or unusable", () => {
  const field = (value: string) => jsonField("/0")({ body: utf8(`[${value}]`) } as unknown as Message);
  expect(field("18446744073709551617")).toBe("18446744073709551617");
  for (const value of ["1e21", "9007199254740993.0"]) expect(() => field(value)).toThrow();
  for (const id of [2 ** 53, 1n, "é".repeat(257)]) expect(() => checkId(id)).toThrow();
  expect(checkId("x".repeat(512))).toHaveLength(512);
});

test("an event waits for a server whose clock is behind", async () => {
  const r = rig();
  r.server.clock.stop();
  await elapse(600);
  r.server.clock.run();
  const times = new Map([["new", Date.now() + 240_000], ["future", Date.now() + 3_600_000], ["epoch", 0]]);
  r.broker.send([...times.keys()]);
  r.start({ time: ({ id }) => new Date(times.get(id) ?? NaN) });
  await elapse(480);
  r.expectEffects([]);
  await elapse(120);
  r.expectEffects(["new"]);
  r.expectDead(["INVALID", "INVALID"]);
});

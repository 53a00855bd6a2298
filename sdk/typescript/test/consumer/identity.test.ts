import { beforeEach, expect, test, vi } from "vitest";
import { type ConsumerOptions, jsonField, type Message, messageId } from "../../src/consumer.js";
import { checkId } from "../../src/consumer/event-id.js";
import { decodeIdentity, encodeIdentity } from "../../src/consumer/identity.js";
import { hex, utf8 } from "../../src/encoding/text.js";
import { loadVectors } from "../vectors.js";
import { advanceSeconds, setupConsumer, rawAsId } from "./setup.js";

// The warifu-identity header carries an event's ID, digests and time on its parked and dead-lettered copies.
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

test("copies keep the original event's identity, and ignore a forged header", async () => {
  const id = " é&due=1\n";
  let runs = 0;
  const env = setupConsumer(() => {
    if (++runs === 1) throw new Error("timeout after the charge");
  });
  // Under HOLD, the failed first run leaves the event in doubt until `resolveRetry`.
  env.server.consumer("orders", { hold: true });
  const handle = vi.spyOn(env.options.handler, "handle");
  // A copy's raw message differs from the original's, so an ID, digest or time that is computed again would differ too.
  const digests: ConsumerOptions["digests"] = (m) => [{ scheme: "length", value: Uint8Array.of(rawAsId(m).length) }];
  env.broker.send(["a"], { raw: id, headers: forged });
  const warnings: string[] = [];
  const logger = { warn: (text: string) => void warnings.push(text) };
  env.start({ logger, id: rawAsId, digests, time: () => new Date(), maxAttempts: 1 });
  await advanceSeconds(1);
  env.broker.push("parking", env.broker.queues.deadLetter[0]!);
  await advanceSeconds(300);
  expect(runs).toBe(1);
  env.server.resolveRetry("orders", id);
  await advanceSeconds(120);
  expect(env.effects).toEqual(["a"]);
  expect(warnings.filter((text) => text.includes("new event ID"))).toHaveLength(1);
  for (const [{ event }] of handle.mock.calls) expect(event).toEqual(handle.mock.calls[0]![0].event);
});

test("a dead letter's identity has only the parts that were valid", async () => {
  const env = setupConsumer();
  // The first message has no ID, and the second has an invalid time. The second's copy then gets a valid but too old time.
  for (const raw of ["", "1"]) env.broker.send(["a"], { raw, headers: forged });
  env.start({ id: rawAsId, time: ({ raw }) => new Date(raw === "1" ? NaN : 1000), maxMissingIds: Infinity });
  await advanceSeconds(1);
  env.broker.push("parking", env.broker.queues.deadLetter[1]!);
  await advanceSeconds(1);
  const identities = env.broker.queues.deadLetter.map(({ headers }) => headers["warifu-identity"]);
  expect(identities).toEqual(["id=", "id=1", "id=1&digest=00.length&time=1970-01-01T00:00:01.000Z"]);
  env.expectDeliveredAckedReleased(3, 3, 0, "INVALID", "NO_ID", "TOO_OLD");
});

// `known` means that the server already has a record of the ID. `works` means that the copy runs.
// `rawAsId` stands for an ID that the broker assigns, and that therefore changes on a copy.
test.each([
  { name: "producer's ID", id: messageId(), header: "", known: false, works: true },
  { name: "producer's ID in raw", id: rawAsId, header: "", known: true, works: true },
  { name: "broker's ID", id: rawAsId, header: "", known: false, works: false },
  { name: "broker's ID under REGRANT", id: rawAsId, header: "", known: false, works: false, hold: false },
  { name: "copied from a producer", id: rawAsId, header: "id=forged&time=&due=1", known: false, works: false },
  { name: "corrupt", id: messageId(), header: "id=a&digest=x&time=&due=2", known: false, works: false },
])("a parked copy without a valid identity runs only if its ID can be trusted: $name", async ({ id, header, known, works, hold = true }) => {
  const env = setupConsumer();
  env.server.consumer("orders", { hold });
  if (known) {
    await env.claimElsewhere("a");
    env.server.resolveRetry("orders", "a");
  }
  env.broker.send(["a"], { raw: "a", headers: { ...forged, "warifu-identity": header, "warifu-retry-at": "2" } });
  const copy = env.broker.queues.source.pop()!;
  env.broker.push("parking", copy);
  env.start({ id });
  await advanceSeconds(60);
  env.expectDeliveredAckedReleased(1, 1, 0, ...(works ? [] : ["NO_ID"]));
  env.broker.push("parking", copy); // the acknowledgement was lost
  await advanceSeconds(180);
  expect(env.effects).toEqual(works ? ["a"] : []);
  if (!works) expect(env.server.requests("claim")).toBe(0);
});

test("an ID is exact or unusable", () => {
  const field = (value: string) => jsonField("/0")({ body: utf8(`[${value}]`) } as unknown as Message);
  expect(field("18446744073709551617")).toBe("18446744073709551617");
  for (const value of ["1e21", "9007199254740993.0"]) expect(() => field(value)).toThrow();
  for (const id of [2 ** 53, 1n, "é".repeat(257)]) expect(() => checkId(id)).toThrow();
  expect(checkId("x".repeat(512))).toHaveLength(512);
});

test("an event waits for a server whose clock is behind", async () => {
  const env = setupConsumer();
  // The server's clock falls 10 minutes behind. "new" must wait for it. The other two times are wrong on any clock.
  env.server.clock.stop();
  await advanceSeconds(600);
  env.server.clock.run();
  const times = new Map([["new", Date.now() + 240_000], ["future", Date.now() + 3_600_000], ["epoch", 0]]);
  env.broker.send([...times.keys()]);
  env.start({ time: ({ id }) => new Date(times.get(id) ?? NaN) });
  await advanceSeconds(480);
  env.expectEffects([]);
  await advanceSeconds(120);
  env.expectEffects(["new"]);
  env.expectDeadLetters(["INVALID", "INVALID"]);
});

import { expect, test } from "vitest";
import { headersOf } from "../../src/brokers/rabbitmq-headers.js";
import { cloudEvents, type Envelope, eventBridge, headerTime, jsonField, type Message, sns } from "../../src/consumer.js";
import { raw } from "../../src/digest/scheme.js";
import { hex, textOf, utf8 } from "../../src/encoding/text.js";
import { loadVectors } from "../vectors.js";

// Checks the CloudEvents, SNS and EventBridge envelope presets against the shared vectors.
const input = { name: "string", preset: "string", body: "string" } as const;
const { valid, invalid, times } = loadVectors("envelopes.json", {
  valid: { ...input, headers: "strings?", id: "string", inner_id: "string?", digest: "string", time: "string", payload: "string" },
  invalid: input,
  times: { text: "string", time: "string" },
});

function presetOf(name: string): Envelope {
  const preset = { cloudevents: cloudEvents, sns, eventbridge: eventBridge }[name];
  if (preset === undefined) throw new Error(`unknown preset ${name}`);
  return preset();
}

function messageOf(body: string, headers: readonly string[] = []): Message {
  const pairs = headers.map((h) => [h.slice(0, h.indexOf("=")), h.slice(h.indexOf("=") + 1)] as const);
  return { topic: "", id: "", key: "", raw: undefined, body: utf8(body), headers: Object.freeze(Object.fromEntries(pairs)) };
}

test.each(valid)("$preset: $name", async (c) => {
  const [preset, message] = [presetOf(c.preset), messageOf(c.body, c.headers)];
  if (c.id === "") expect(() => preset.id(message)).toThrow();
  else expect(preset.id(message)).toBe(c.id);
  if (c.inner_id !== undefined) expect(preset.innerId(jsonField("/order"))(message)).toBe(c.inner_id);
  expect([preset.time(message)?.toISOString() ?? "", textOf(preset.unwrap(message))]).toEqual([c.time, c.payload]);
  const digests = await preset.digests(message);
  expect(digests.map(({ scheme, value }) => [scheme, hex(value)])).toEqual([[`${c.preset}-sha256.v1`, c.digest]]);
  expect(await preset.migrationDigests(message)).toEqual([...digests, await raw(c.body)]);
});

test.each(invalid)("$preset rejects: $name", (c) => {
  const { id } = presetOf(c.preset);
  expect(() => id(messageOf(c.body))).toThrow();
});

test("headerTime reads an AMQP timestamp", () => {
  const headers = headersOf({ at: { "!": "timestamp", value: 1_767_323_045 } }).text;
  expect(headerTime("at")({ ...messageOf(""), headers })).toEqual(new Date(1_767_323_045_000));
});

test.each(times)("headerTime of $text", ({ text, time }) => {
  const read = (): string => headerTime("at")(messageOf("", [`At=${text}`]))?.toISOString() ?? "";
  if (time === "invalid") expect(read).toThrow();
  else expect(read()).toBe(time);
});

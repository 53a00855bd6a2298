import { expect, test } from "vitest";
import { debezium, jsonField, type Message } from "../../src/consumer.js";
import { hex, utf8 } from "../../src/encoding/text.js";
import { loadVectors } from "../vectors.js";

// Checks the event ID, time and digest of Debezium change events against the shared vectors.
const input = { name: "string", origin: "string", key: "string", body: "string" } as const;
const { changes, skipped, refused } = loadVectors("debezium.json", {
  changes: { ...input, id: "string", digest: "string", time: "string" },
  skipped: input,
  refused: input,
});
const format = debezium();

function messageOf({ key, body }: { readonly key: string; readonly body: string }): Message {
  return { topic: "", id: "", key, raw: undefined, body: utf8(body), headers: {} };
}

test.each(changes)("$name", async (c) => {
  const message = messageOf(c);
  expect([format.id(message), format.time(message)?.toISOString() ?? "", format.skip(message)]).toEqual([c.id, c.time, false]);
  const digests = await format.digests(message);
  expect(digests.map(({ scheme, value }) => [scheme, hex(value)])).toEqual([["debezium-sha256.v1", c.digest]]);
});

test.each([...skipped, ...refused])("no ID: $name", (c) => {
  expect(() => format.id(messageOf(c))).toThrow();
  expect(format.skip(messageOf(c))).toBe(skipped.includes(c));
});

test("innerId works with any connector", async () => {
  const body = `{"schema":{},"payload":{"op":"c","source":{"connector":"db2"},"after":{"id":7}}}`;
  const message = messageOf({ key: "", body });
  expect(format.innerId(jsonField("/after/id"))(message)).toBe("7");
  expect(await format.digests(message)).toHaveLength(1);
});

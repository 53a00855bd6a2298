import { expect, test } from "vitest";
import { headersOf } from "../../src/brokers/rabbitmq-headers.js";

// sdk/go/brokers/conformance tests exact numeric headers on a real broker.
test("without access to the frame, a header that may be rounded is omitted", () => {
  const rounded = { high: 2 ** 53, low: -(2 ** 53), time: { "!": "timestamp", value: 2 ** 60 }, nested: [{ id: 2 ** 53 }] };
  expect(headersOf({ ...rounded, safe: 2 ** 53 - 1, bytes: Buffer.from("a") }).text).toEqual({ safe: "9007199254740991", bytes: "a" });
});

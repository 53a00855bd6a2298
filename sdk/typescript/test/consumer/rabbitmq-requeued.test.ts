import { expect, test } from "vitest";
import { Requeued } from "../../src/brokers/rabbitmq-requeued.js";
import type { Delivery } from "../../src/consumer/broker.js";

// Requeued holds RabbitMQ redeliveries and restores their order. sdk/go/brokers/conformance tests that on a real broker.
function setUp() {
  const delivered: string[] = [];
  const requeued = new Requeued(({ message }) => delivered.push(message.id), 0);
  /** Adds a message whose delivery count is `count`, of at most 6. */
  const add = (id: string, count: number, headers = {}) =>
    requeued.add({ message: { id, headers, body: new Uint8Array() }, count, limit: 6 } as Delivery);
  return { delivered, requeued, add };
}

test("redeliveries are ordered by their acquired count, ahead of new messages", () => {
  const { delivered, requeued, add } = setUp();
  add("timed out", 2, { "x-acquired-count": "2" });
  add("disconnected", 3, { "x-acquired-count": "2" });
  add("new", 1, { "x-acquired-count": "9" });
  requeued.flush();
  expect(delivered).toEqual(["timed out", "disconnected", "new"]);
});

test("a message near its delivery limit is not held", () => {
  const { delivered, add } = setUp();
  add("near", 5);
  add("far", 4);
  expect(delivered).toEqual(["near"]);
});

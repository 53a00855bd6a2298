import { expect, test } from "vitest";
import { assign, type Member } from "../../src/brokers/kafka-assignor.js";

function member(id: string, topic: string, ...owned: number[]): Member {
  return { id, topics: [topic], owned: new Map([[topic, owned]]) };
}

/** Assigns the 3 partitions of topic "x" and the 2 of "y". Returns each member's partitions by topic. */
function plan(cooperative: boolean, ...members: Member[]) {
  const assignments = assign(members, new Map(Object.entries({ x: 3, y: 2 })), cooperative);
  return Object.fromEntries([...assignments].map(([id, topics]) => [id, Object.fromEntries(topics)]));
}

test("assigns a topic only to its subscribers", () => {
  expect(plan(false, member("a", "x", 1), member("b", "y"), member("c", "x"))).toEqual({ a: { x: [0, 2] }, b: { y: [0, 1] }, c: { x: [1] } });
});

test("moves a partition only after its cooperative owner has given it up", () => {
  expect(plan(true, member("a", "x", 0, 1, 2), member("b", "x"))).toEqual({ a: { x: [0, 2] }, b: {} });
  expect(plan(true, member("b", "x"), member("a", "x", 0, 2))).toEqual({ a: { x: [0, 2] }, b: { x: [1] } });
});

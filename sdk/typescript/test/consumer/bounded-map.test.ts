import { expect, test } from "vitest";
import { BoundedMap } from "../../src/consumer/bounded-map.js";

test("a full map drops its oldest entry, for a new key only", () => {
  const map = new BoundedMap<number>(2);
  map.set("a", 1).set("b", 2).set("b", 3);
  expect(Object.fromEntries(map)).toEqual({ a: 1, b: 3 });
  map.set("c", 4);
  expect(Object.fromEntries(map)).toEqual({ b: 3, c: 4 });
});

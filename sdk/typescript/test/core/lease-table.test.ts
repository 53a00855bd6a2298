import { expect, it } from "vitest";

import { eventKey } from "../../src/encoding/map-key.js";
import { LeaseTable } from "../../src/fail-open/lease-table.js";
import fc from "../fast-check.js";

const minute = 60_000;
const hour = 60 * minute;
const least = 0.001;
const keysMax = 65_536;

function setup(): { holding: LeaseTable; now: { ms: number } } {
  const now = { ms: 1000 };
  return { holding: new LeaseTable(() => now.ms), now };
}

function key(i: number): string {
  return eventKey("orders", `event-${String(i)}`);
}

it("no two events have one key", () => {
  const texts = fc.array(fc.constantFrom("", "a", "1", "/", "\0"), { minLength: 2, maxLength: 6 });
  fc.assert(
    fc.property(texts, fc.nat(5), fc.nat(5), fc.constantFrom("", "/"), (parts, n, m, by) => {
      const cut = (i: number): readonly [string, string] => [parts.slice(0, i).join(by), parts.slice(i).join(by)];
      const [[c1, e1], [c2, e2]] = [cut(n), cut(m)];
      expect(eventKey(c1, e1) === eventKey(c2, e2)).toBe(c1 === c2 && e1 === e2);
    }),
  );
});

it("a lease ends at its time", () => {
  const { holding, now } = setup();
  const k = key(7);
  expect(holding.add(k, "a", now.ms + minute)).toBe(true);
  expect(holding.add(k, "b", now.ms + hour)).toBe(false);
  expect(holding.holder(k)).toEqual({ attemptId: "a", leftMs: minute });
  expect(holding.holder(eventKey("other", "event-7"))).toBeUndefined();
  now.ms += minute - least;
  expect(holding.holder(k)?.leftMs).toBeCloseTo(least, 6);
  expect(holding.add(k, "b", now.ms + hour), "it is lost before its end").toBe(false);
  now.ms += least;
  expect(holding.holder(k)).toBeUndefined();
  expect(holding.add(k, "b", now.ms + hour), "it is kept after its end").toBe(true);
  holding.drop(k, "a");
  expect(holding.holder(k)).toEqual({ attemptId: "b", leftMs: hour });
});

it("without an end it is held until it is dropped", () => {
  const { holding, now } = setup();
  const k = key(7);
  holding.add(k, "a", Infinity);
  now.ms += 1000 * hour;
  expect(holding.holder(k)).toEqual({ attemptId: "a", leftMs: Infinity });
  expect(holding.add(k, "b", Infinity)).toBe(false);
  holding.drop(k, "b");
  holding.drop(key(8), "a");
  expect(holding.holder(k)?.attemptId).toBe("a");
  holding.drop(k, "a");
  expect(holding.holder(k)).toBeUndefined();
  holding.drop(k, "a");
  expect(holding.add(k, "b", Infinity)).toBe(true);
});

it("its own attempt extends it", () => {
  const { holding, now } = setup();
  holding.add(key(7), "a", now.ms + minute);
  now.ms += minute / 2;
  expect(holding.add(key(7), "a", now.ms + minute)).toBe(true);
  expect(holding.holder(key(7))?.leftMs).toBe(minute);
  holding.add(key(7), "a", Infinity);
  now.ms += hour;
  expect(holding.holder(key(7))?.attemptId).toBe("a");
});

it("a full table tracks no more, counts what it does not, still knows its own, and finds room in what lapsed", () => {
  const { holding, now } = setup();
  const until = now.ms + minute;
  let held = 0;
  for (let i = 0; i < keysMax + 10; i++) if (holding.add(key(i), "a", until)) held++;
  expect(held).toBe(keysMax);
  const refused = key(keysMax);
  expect(holding.holder(refused)).toBeUndefined();
  expect(holding.holder(key(1))).toEqual({ attemptId: "a", leftMs: minute });
  expect(holding.add(key(1), "a", until + hour), "its own are not extended").toBe(true);
  holding.drop(key(2), "a");
  expect(holding.add(key(-1), "a", until), "what was dropped makes no room").toBe(true);
  now.ms = until;
  expect(holding.add(refused, "b", Infinity), "lapsed ones make no room").toBe(true);
  expect(holding.holder(refused)?.attemptId).toBe("b");
  expect(holding.holder(key(1))).toEqual({ attemptId: "a", leftMs: hour });
  held = 2;
  for (let i = 0; i < keysMax; i++) if (holding.add(key(-5 - i), "c", Infinity)) held++;
  expect(held).toBe(keysMax);
});

it("looks for room in a full table once a second at most", () => {
  const { holding, now } = setup();
  holding.add(key(0), "a", now.ms + 10);
  for (let i = 1; i < keysMax; i++) holding.add(key(i), "a", Infinity);
  expect(holding.add(key(-1), "a", Infinity)).toBe(false);
  now.ms += 999;
  expect(holding.add(key(-1), "a", Infinity)).toBe(false);
  now.ms += 1;
  expect(holding.add(key(-1), "a", Infinity)).toBe(true);
});

it("whatever happens, one attempt at a time holds a key, until its end", () => {
  const step = fc.record({
    passed: fc.nat(50),
    what: fc.constantFrom("add", "drop"),
    key: fc.nat(2),
    attempt: fc.constantFrom("a", "b", "c"),
    lasts: fc.oneof(fc.nat(100), fc.constant(Infinity)),
  });
  fc.assert(
    fc.property(fc.array(step), (steps) => {
      const { holding, now } = setup();
      const model = new Map<number, { attempt: string; until: number }>();
      for (const { passed, what, key: n, attempt, lasts } of steps) {
        now.ms += passed;
        const known = model.get(n);
        const holds = known !== undefined && known.until > now.ms ? known : undefined;
        if (what === "add") {
          const free = holds === undefined || holds.attempt === attempt;
          expect(holding.add(key(n), attempt, now.ms + lasts)).toBe(free);
          if (free) model.set(n, { attempt, until: now.ms + lasts });
        } else {
          holding.drop(key(n), attempt);
          if (known?.attempt === attempt) model.delete(n);
        }
        const { attempt: by, until = 0 } = model.get(n) ?? {};
        expect(holding.holder(key(n))).toEqual(until > now.ms ? { attemptId: by, leftMs: until - now.ms } : undefined);
      }
    }),
  );
});

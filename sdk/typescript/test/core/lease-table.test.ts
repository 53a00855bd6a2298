import { expect, it } from "vitest";

import { eventKey } from "../../src/encoding/map-key.js";
import { LeaseTable } from "../../src/fail-open/lease-table.js";
import fc from "../fast-check.js";

// Tests the table of leases that this client holds, which prevents concurrent runs of an event during an outage.
const minute = 60_000;
const hour = 60 * minute;
const epsilon = 0.001;
const keysMax = 65_536;

function setup(): { table: LeaseTable; now: { ms: number } } {
  const now = { ms: 1000 };
  return { table: new LeaseTable(() => now.ms), now };
}

function key(i: number): string {
  return eventKey("orders", `event-${String(i)}`);
}

it("eventKey is distinct for distinct consumers and event IDs", async () => {
  const texts = fc.array(fc.constantFrom("", "a", "1", "/", "\0"), { minLength: 2, maxLength: 6 });
  await fc.assert(
    fc.property(texts, fc.nat(5), fc.nat(5), fc.constantFrom("", "/"), (parts, n, m, separator) => {
      const cut = (i: number): readonly [string, string] => [parts.slice(0, i).join(separator), parts.slice(i).join(separator)];
      const [[c1, e1], [c2, e2]] = [cut(n), cut(m)];
      expect(eventKey(c1, e1) === eventKey(c2, e2)).toBe(c1 === c2 && e1 === e2);
    }),
  );
});

it("a lease blocks other attempts until exactly its deadline", () => {
  const { table, now } = setup();
  const k = key(7);
  expect(table.add(k, "a", now.ms + minute)).toBe(true);
  expect(table.add(k, "b", now.ms + hour)).toBe(false);
  expect(table.holder(k)).toEqual({ attemptId: "a", leftMs: minute });
  expect(table.holder(eventKey("other", "event-7"))).toBeUndefined();
  now.ms += minute - epsilon;
  expect(table.holder(k)?.leftMs).toBeCloseTo(epsilon, 6);
  expect(table.add(k, "b", now.ms + hour), "add just before the deadline").toBe(false);
  now.ms += epsilon;
  expect(table.holder(k)).toBeUndefined();
  expect(table.add(k, "b", now.ms + hour), "add at the deadline").toBe(true);
  table.drop(k, "a");
  expect(table.holder(k)).toEqual({ attemptId: "b", leftMs: hour });
});

it("a lease without a deadline is held until its own attempt drops it", () => {
  const { table, now } = setup();
  const k = key(7);
  table.add(k, "a", Infinity);
  now.ms += 1000 * hour;
  expect(table.holder(k)).toEqual({ attemptId: "a", leftMs: Infinity });
  expect(table.add(k, "b", Infinity)).toBe(false);
  table.drop(k, "b");
  table.drop(key(8), "a");
  expect(table.holder(k)?.attemptId).toBe("a");
  table.drop(k, "a");
  expect(table.holder(k)).toBeUndefined();
  table.drop(k, "a");
  expect(table.add(k, "b", Infinity)).toBe(true);
});

it("the holder can extend its lease", () => {
  const { table, now } = setup();
  table.add(key(7), "a", now.ms + minute);
  now.ms += minute / 2;
  expect(table.add(key(7), "a", now.ms + minute)).toBe(true);
  expect(table.holder(key(7))?.leftMs).toBe(minute);
  table.add(key(7), "a", Infinity);
  now.ms += hour;
  expect(table.holder(key(7))?.attemptId).toBe("a");
});

it("a full table rejects new keys, still extends its own, and reuses dropped and expired entries", () => {
  const { table, now } = setup();
  const until = now.ms + minute;
  let held = 0;
  for (let i = 0; i < keysMax + 10; i++) if (table.add(key(i), "a", until)) held++;
  expect(held).toBe(keysMax);
  const refused = key(keysMax);
  expect(table.holder(refused)).toBeUndefined();
  expect(table.holder(key(1))).toEqual({ attemptId: "a", leftMs: minute });
  expect(table.add(key(1), "a", until + hour), "extend a held lease").toBe(true);
  table.drop(key(2), "a");
  expect(table.add(key(-1), "a", until), "add after a drop").toBe(true);
  now.ms = until;
  expect(table.add(refused, "b", Infinity), "add after expiry").toBe(true);
  expect(table.holder(refused)?.attemptId).toBe("b");
  expect(table.holder(key(1))).toEqual({ attemptId: "a", leftMs: hour });
  held = 2; // only key(1) and `refused` have not expired
  for (let i = 0; i < keysMax; i++) if (table.add(key(-5 - i), "c", Infinity)) held++;
  expect(held).toBe(keysMax);
});

it("a full table is scanned for expired leases at most once a second", () => {
  const { table, now } = setup();
  table.add(key(0), "a", now.ms + 10);
  for (let i = 1; i < keysMax; i++) table.add(key(i), "a", Infinity);
  expect(table.add(key(-1), "a", Infinity)).toBe(false);
  now.ms += 999;
  expect(table.add(key(-1), "a", Infinity)).toBe(false);
  now.ms += 1;
  expect(table.add(key(-1), "a", Infinity)).toBe(true);
});

it("in random histories, a key has at most one holder, until its deadline", async () => {
  const step = fc.record({
    passed: fc.nat(50),
    what: fc.constantFrom("add", "drop"),
    key: fc.nat(2),
    attempt: fc.constantFrom("a", "b", "c"),
    lasts: fc.oneof(fc.nat(100), fc.constant(Infinity)),
  });
  await fc.assert(
    fc.property(fc.array(step), (steps) => {
      const { table, now } = setup();
      const model = new Map<number, { attempt: string; until: number }>();
      for (const { passed, what, key: n, attempt, lasts } of steps) {
        now.ms += passed;
        const known = model.get(n);
        const holds = known !== undefined && known.until > now.ms ? known : undefined;
        if (what === "add") {
          const free = holds === undefined || holds.attempt === attempt;
          expect(table.add(key(n), attempt, now.ms + lasts)).toBe(free);
          if (free) model.set(n, { attempt, until: now.ms + lasts });
        } else {
          table.drop(key(n), attempt);
          if (known?.attempt === attempt) model.delete(n);
        }
        const { attempt: holderId, until = 0 } = model.get(n) ?? {};
        expect(table.holder(key(n))).toEqual(until > now.ms ? { attemptId: holderId, leftMs: until - now.ms } : undefined);
      }
    }),
  );
});

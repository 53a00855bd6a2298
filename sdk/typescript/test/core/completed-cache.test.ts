import { describe, expect, it } from "vitest";

import type { Digest, Stored } from "../../src/api/event.js";
import { eventKey } from "../../src/encoding/map-key.js";
import { CompletedCache, windowOf } from "../../src/fail-open/completed-cache.js";
import type { Completed } from "../../src/fail-open/completed-cache.js";
import fc from "../fast-check.js";

const second = 1000;
const hour = 3_600_000;
const day = 24 * hour;
const least = 0.001;
const strict = { windowMs: 400 * day, acceptNoCommonScheme: false };

function key(i: number): string {
  return eventKey("orders", `event-${String(i).padStart(6, "0")}`);
}

/** Digests of schemes and values by turns. */
function ds(...pairs: readonly string[]): Digest[] {
  const out: Digest[] = [];
  for (let i = 0; i < pairs.length; i += 2) {
    out.push({ scheme: pairs[i] ?? "", value: new TextEncoder().encode(pairs[i + 1]) });
  }
  return out;
}

function completed(left: string | number, windowMs = hour, more: Partial<Completed> = {}): Completed {
  const body = typeof left === "string" ? new TextEncoder().encode(left) : new Uint8Array(left);
  const stored: Stored = {
    outcome: "SUCCEEDED", body, contentType: "", metadata: {}, omitted: "NONE", completedAt: undefined,
  };
  return { stored, attemptId: "", windowMs, ...more };
}

function setup(bytesMax = 1 << 20): { recent: CompletedCache; now: { ms: number } } {
  const now = { ms: 1000 };
  return { recent: new CompletedCache(bytesMax, () => now.ms), now };
}

/** What is found, and what it left. */
function finds(recent: CompletedCache, k: string, digests: readonly Digest[] = [], policy = strict): string {
  const f = recent.find(k, digests, policy);
  expect(recent.has(k, policy)).toBe(f.found !== "NONE");
  return f.found === "SAME" ? `SAME ${new TextDecoder().decode(f.stored.body)}`.trim() : f.found;
}

/** How many bytes an entry counts: the least memory that has room for it. */
function cost(k: string, digests: readonly Digest[], c: Completed): number {
  let [low, high] = [0, 1 << 20];
  while (low < high) {
    const middle = (low + high) >> 1;
    const { recent } = setup(middle);
    recent.put(k, digests, c);
    if (recent.has(k, strict)) high = middle;
    else low = middle + 1;
  }
  return low;
}

describe("digests", () => {
  // What was kept, what is given, and what that is for a strict and for a lenient consumer.
  const rows: readonly (readonly [string, Digest[], Digest[], string, string])[] = [
    ["none on either side", [], [], "SAME", "SAME"],
    ["the same", ds("a", "1"), ds("a", "1"), "SAME", "SAME"],
    ["another", ds("a", "1"), ds("a", "2"), "OTHER", "OTHER"],
    ["a part of it", ds("a", "12"), ds("a", "1"), "OTHER", "OTHER"],
    ["one of two", ds("a", "1", "b", "2"), ds("b", "2"), "SAME", "SAME"],
    ["one of two differs", ds("a", "1", "b", "2"), ds("a", "1", "b", "3"), "OTHER", "OTHER"],
    ["in another order", ds("a", "1", "b", "2"), ds("b", "2", "a", "1"), "SAME", "SAME"],
    ["a scheme more, on each", ds("a", "1", "b", "2"), ds("a", "1", "c", "2"), "SAME", "SAME"],
    ["none kept", [], ds("a", "1"), "OTHER", "SAME"],
    ["none given", ds("a", "1"), [], "OTHER", "SAME"],
    ["no scheme in common", ds("a", "1"), ds("b", "1"), "OTHER", "SAME"],
    ["schemes have their case", ds("a", "1"), ds("A", "1"), "OTHER", "SAME"],
    ["a scheme that is another's value", ds("a", "b", "c", "d"), ds("b", "c"), "OTHER", "SAME"],
    ["text moved over the seams", ds("ab", "c"), ds("a", "bc"), "OTHER", "SAME"],
    ["the first of two common differs", ds("a", "1", "b", "2"), ds("a", "9", "b", "2"), "OTHER", "OTHER"],
  ];
  it.each(rows)("%s", (_, kept, given, want, lenient) => {
    const { recent } = setup();
    recent.put(key(1), kept, completed(""));
    expect(finds(recent, key(1), given)).toBe(want);
    expect(finds(recent, key(1), given, { ...strict, acceptNoCommonScheme: true })).toBe(lenient);
  });

  it("every byte counts", () => {
    const { recent } = setup();
    const all = Uint8Array.from({ length: 64 }, (_, i) => i * 4);
    recent.put(key(1), [{ scheme: "raw", value: all }], completed(""));
    expect(finds(recent, key(1), [{ scheme: "raw", value: new Uint8Array(all) }])).toBe("SAME");
    for (let i = 0; i < all.length; i++) {
      const other = new Uint8Array(all);
      other[i] = (other[i] ?? 0) ^ 0x80;
      expect(finds(recent, key(1), [{ scheme: "raw", value: other }])).toBe("OTHER");
    }
  });

  it("no pair of digest sets means something else here than in the contract's rule", () => {
    const sets = fc.uniqueArray(
      fc.record({ scheme: fc.constantFrom("a", "b", "c", "d"), value: fc.constantFrom(0, 0, 200) }),
      { selector: (d) => d.scheme, maxLength: 4 },
    );
    const digestsOf = (set: readonly { scheme: string; value: number }[]): Digest[] =>
      set.map(({ scheme, value }) => ({ scheme, value: Uint8Array.of(value) }));
    fc.assert(
      fc.property(sets, sets, fc.boolean(), (kept, given, acceptNoCommonScheme) => {
        const { recent } = setup();
        recent.put(key(1), digestsOf(kept), completed(""));
        const common = given.flatMap((g) => kept.filter((k) => k.scheme === g.scheme).map((k) => k.value === g.value));
        const none = kept.length + given.length === 0 || acceptNoCommonScheme;
        const same = common.length > 0 ? common.every(Boolean) : none;
        expect(finds(recent, key(1), digestsOf(given), { ...strict, acceptNoCommonScheme })).toBe(same ? "SAME" : "OTHER");
      }),
      { numRuns: 300 },
    );
  });
});

it("a completed key is what it was until its time is over, and may then be remembered anew", () => {
  const { recent, now } = setup();
  const [k, seven, eight] = [key(7), ds("sha256", "7"), ds("sha256", "8")];
  expect(finds(recent, k, seven)).toBe("NONE");
  recent.put(k, seven, completed("never", 0));
  expect(finds(recent, k, seven)).toBe("NONE");
  recent.put(k, seven, completed("first", hour));
  recent.put(k, eight, completed("second", 2 * hour));
  recent.put(k, seven, completed("third", 2 * hour));
  expect(finds(recent, k, seven)).toBe("SAME first");
  expect(finds(recent, k, eight)).toBe("OTHER");
  expect(finds(recent, eventKey("other", "event-000007"), seven)).toBe("NONE");
  expect(finds(recent, key(8), seven)).toBe("NONE");
  now.ms += hour - least;
  expect(finds(recent, k, seven)).toBe("SAME first");
  now.ms += least;
  expect(finds(recent, k, seven)).toBe("NONE");
  expect(finds(recent, k, eight)).toBe("NONE");
  recent.put(k, eight, completed("anew", hour));
  expect(finds(recent, k, eight)).toBe("SAME anew");
  expect(finds(recent, k, seven)).toBe("OTHER");
});

describe("the window", () => {
  it.each([
    ["a completion of some age has the rest of it", hour, hour / 2, hour, hour / 2],
    ["one that is older than that is not remembered", hour, hour, 400 * day, 0],
    ["the one in force may be shorter than the one it was put with", day, 0, hour, hour],
    ["and counts from the completion", day, hour / 2, hour, hour / 2],
    ["a longer one brings nothing back", hour, 0, day, hour],
    ["where none is known it is a day", 400 * day, 0, 0, day],
  ])("%s", (_, windowMs, ageMs, inForceMs, leftMs) => {
    const { recent, now } = setup();
    const policy = { ...strict, windowMs: inForceMs };
    recent.put(key(1), [], completed("x", windowMs, { ageMs }));
    now.ms += leftMs;
    expect(finds(recent, key(1), [], policy)).toBe("NONE");
    now.ms -= least;
    expect(finds(recent, key(1), [], policy)).toBe(leftMs > 0 ? "SAME x" : "NONE");
  });

  it("is the policy's, or a day", () => {
    expect([0, 5, hour].map((windowMs) => windowOf({ windowMs }))).toEqual([day, 5, hour]);
  });
});

describe("what is kept", () => {
  const full: Stored = {
    outcome: "REJECTED", body: Uint8Array.of(0, 200, 7), contentType: "text/plain", metadata: { a: "1", ["__proto__"]: "2" },
    omitted: "NONE", completedAt: new Date(1_700_000_000_000),
  };
  const copy = (): Stored => structuredClone(full);

  it("is all of it, and whose it was", () => {
    const { recent } = setup();
    recent.put(key(1), [], { stored: full, attemptId: "a", windowMs: hour });
    expect(recent.find(key(1), [], strict)).toEqual({ found: "SAME", attemptId: "a", stored: full });
  });

  it("does not change with the caller's memory, before or after", () => {
    const { recent } = setup();
    const [given, value] = [copy(), new TextEncoder().encode("digest")];
    const change = (s: Stored): void => {
      s.body.fill(9);
      Object.assign(s.metadata, { a: "9", b: "9" });
      s.completedAt?.setTime(9);
    };
    recent.put(key(1), [{ scheme: "raw", value }, { scheme: "b", value }], { stored: given, attemptId: "a", windowMs: hour });
    value.fill(9);
    change(given);
    for (let i = 0; i < 2; i++) {
      const f = recent.find(key(1), ds("b", "digest", "raw", "digest"), strict);
      expect(f).toMatchObject({ found: "SAME", stored: full });
      if (f.found === "SAME") change(f.stored);
    }
  });

  it.each([[64 << 10, 64 << 10, "NONE"], [(64 << 10) + 1, 0, "BATCH_BUDGET"]])(
    "of a body of %d bytes is %d", (length, want, omitted) => {
      const { recent } = setup();
      recent.put(key(1), [], completed(length));
      const f = recent.find(key(1), [], strict);
      expect(f.found === "SAME" && [f.stored.body.length, f.stored.omitted]).toEqual([want, omitted]);
    },
  );

  it("keeps why there is no body", () => {
    const { recent } = setup();
    recent.put(key(1), [], { stored: { ...copy(), body: new Uint8Array(), omitted: "SHREDDED" }, attemptId: "", windowMs: hour });
    expect(recent.find(key(1), [], strict)).toMatchObject({ stored: { body: new Uint8Array(), omitted: "SHREDDED" } });
  });
});

describe("the room", () => {
  const each = cost(key(0), [], completed("v"));

  it("is for the newest, whatever their sizes and however often others were met; what can never fit pushes nobody out", () => {
    const { recent } = setup(10 * each);
    for (let i = 0; i < 30; i++) {
      recent.put(key(i), [], completed("v"));
      for (let n = 0; n < 10; n++) recent.has(key(0), strict);
    }
    for (let i = 0; i < 30; i++) expect(finds(recent, key(i))).toBe(i >= 20 ? "SAME v" : "NONE");
    recent.put(key(98), [], completed(10 * each));
    expect(finds(recent, key(98))).toBe("NONE");
    expect(finds(recent, key(20))).toBe("SAME v");
    recent.put(key(99), [], completed(7 * each));
    expect([99, 27, 28].map((i) => recent.has(key(i), strict))).toEqual([true, false, true]);
  });

  it("is none where there is none", () => {
    const { recent } = setup(0);
    recent.put(key(1), [], completed(""));
    expect(finds(recent, key(1))).toBe("NONE");
  });

  it("of what is expired is had again before that of others", () => {
    const { recent, now } = setup(100 * each);
    recent.put(key(0), [], completed("v", hour));
    for (let i = 1; i < 100; i++) recent.put(key(i), [], completed("v", 60 * second));
    now.ms += hour; // the first too
    for (let i = 0; i < 100; i++) recent.put(key(1000 + i), [], completed("v"));
    for (let i = 0; i < 100; i++) expect(recent.has(key(1000 + i), strict)).toBe(true);
  });

  it("counts texts, digests, metadata and bodies", () => {
    const stored: Stored = { ...completed("").stored, metadata: { a: "1" } };
    const costs = [
      cost(key(1), [], completed("")), cost(`${key(1)}123`, [], completed("")), cost(key(1), ds("s", "1"), completed("")),
      cost(key(1), [], completed("", hour, { stored })), cost(key(1), [], completed(1)), cost(key(1), [], completed(1001)),
    ];
    const [bare = 0] = costs;
    expect(costs.map((c) => c - bare)).toEqual([0, 6, 48 + 4, 80 + 4, 240 + 1, 240 + 1001]);
  });
});

it("a key is known exactly if it is not expired and all that came since fits beside it", () => {
  const step = fc.record({
    passed: fc.nat(2), key: fc.nat(39), size: fc.oneof({ weight: 50, arbitrary: fc.nat(599) }, fc.constant(9000)),
    lasts: fc.integer({ min: 1, max: 60 }), look: fc.nat(39),
  });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 200, size: "max" }), (steps) => {
      const bytesMax = 9000;
      const { recent, now } = setup(bytesMax);
      const came: { key: number; expires: number; bytes: number }[] = [];
      const known = (k: number): boolean => {
        let room = bytesMax;
        for (const p of [...came].reverse()) {
          room -= p.bytes;
          if (room < 0) return false;
          if (p.key === k) return now.ms < p.expires;
        }
        return false;
      };
      for (const { passed, key: k, size, lasts, look } of steps) {
        now.ms += passed * second;
        const bytes = costs(size);
        if (!known(k) && bytes <= bytesMax) came.push({ key: k, expires: now.ms + lasts * second, bytes });
        recent.put(key(k), [], completed(size, lasts * second));
        if (recent.has(key(look), strict) !== known(look)) throw new Error(`event ${String(look)}: ${String(known(look))}`);
      }
    }),
    { numRuns: 50 },
  );
});

const costOfNone = cost(key(0), [], completed(""));
const costOfOne = cost(key(0), [], completed(1)) - 1;
function costs(size: number): number {
  return size === 0 ? costOfNone : costOfOne + size;
}

// vitest.config.ts runs this file with V8 flags that make the heap size reproducible.
describe("bytes", () => {
  const heap = (): number => {
    gc!();
    gc!();
    const { heapUsed, external } = process.memoryUsage();
    return heapUsed + external;
  };

  // Texts are counted twice as long as V8 keeps most, and so may be half of what is counted.
  it.each([
    ["bare", 0, 0, 0, 4000], ["a digest", 1, 0, 36, 3000], ["digests", 8, 0, 36, 1000],
    ["a short result", 1, 30, 36, 2000], ["a result", 1, 1024, 36, 2000], ["a map that just grew", 0, 0, 0, 4200],
  ])("are honest: %s", (_, digests, body, attempt, n) => {
    const before = heap();
    const recent = new CompletedCache(1 << 30);
    let counted = 0;
    for (let i = 0; i < n; i++) {
      const given = Array.from({ length: digests }, (_, d) => ({
        scheme: `jcs-sha256/order.v${String(d)}`, value: new Uint8Array(32).fill(i),
      }));
      const c = completed(body, hour, { attemptId: String(i).padStart(attempt, "0").slice(0, attempt) });
      if (i === 0) counted = n * cost(key(i), given, c);
      recent.put(key(i), given, c);
    }
    const grown = heap() - before;
    expect(recent.has(key(0), strict)).toBe(true);
    expect(grown).toBeLessThan(counted * 1.05);
    expect(grown).toBeGreaterThan(counted * 0.5);
  });

  it("of what is expired are free again as others come", () => {
    const { recent, now } = setup(1 << 30);
    const before = heap();
    for (let i = 0; i < 400; i++) recent.put(key(i), [], completed(64 << 10, second));
    expect(heap() - before).toBeGreaterThan(400 * (64 << 10));
    now.ms += second;
    for (let i = 0; i < 50; i++) recent.put(key(1000 + i), [], completed(""));
    expect(heap() - before).toBeLessThan(2 << 20);
    expect(recent.has(key(1000), strict)).toBe(true);
  });

  it("a message does not stay in memory for what was cut from it", () => {
    const { recent } = setup();
    const before = heap();
    for (let i = 0; i < 30; i++) {
      const message = Buffer.alloc(1 << 20, `${String(i)} and so on; `).toString("latin1");
      const cut = (n: number): string => message.slice(n, n + 40);
      const c = completed("", hour, { attemptId: cut(0) });
      const stored = { ...c.stored, contentType: cut(50), metadata: { [cut(100)]: cut(150) } };
      recent.put(eventKey(cut(200), cut(250)), ds(cut(300), cut(350)), { ...c, stored });
    }
    expect(heap() - before).toBeLessThan(4 << 20);
    expect(recent.has("", strict)).toBe(false); // it lives until here
  });
});

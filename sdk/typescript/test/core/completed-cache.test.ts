import { describe, expect, it } from "vitest";

import type { Digest, Stored } from "../../src/api/event.js";
import { eventKey } from "../../src/encoding/map-key.js";
import { CompletedCache, windowOf } from "../../src/fail-open/completed-cache.js";
import type { Completed } from "../../src/fail-open/completed-cache.js";
import fc from "../fast-check.js";

// Tests the client's cache of completed events, which deduplicates locally while it fails open.
const second = 1000;
const hour = 3_600_000;
const day = 24 * hour;
const epsilon = 0.001;
const strict = { windowMs: 400 * day, acceptNoCommonScheme: false };

function key(i: number): string {
  return eventKey("orders", `event-${String(i).padStart(6, "0")}`);
}

/** Builds digests from alternating schemes and values. */
function digestList(...pairs: readonly string[]): Digest[] {
  const out: Digest[] = [];
  for (let i = 0; i < pairs.length; i += 2) {
    out.push({ scheme: pairs[i] ?? "", value: new TextEncoder().encode(pairs[i + 1]) });
  }
  return out;
}

function completed(bodyOrSize: string | number, windowMs = hour, overrides: Partial<Completed> = {}): Completed {
  const body = typeof bodyOrSize === "string" ? new TextEncoder().encode(bodyOrSize) : new Uint8Array(bodyOrSize);
  const stored: Stored = {
    outcome: "SUCCEEDED", body, contentType: "", metadata: {}, omitted: "NONE", completedAt: undefined,
  };
  return { stored, attemptId: "", windowMs, ...overrides };
}

function setup(bytesMax = 1 << 20): { cache: CompletedCache; now: { ms: number } } {
  const now = { ms: 1000 };
  return { cache: new CompletedCache(bytesMax, () => now.ms), now };
}

/** Summarizes a cache lookup: "SAME <body>" for a duplicate, "OTHER" for a digest mismatch, or "NONE". */
function lookup(cache: CompletedCache, k: string, digests: readonly Digest[] = [], policy = strict): string {
  const f = cache.find(k, digests, policy);
  expect(cache.has(k, policy)).toBe(f.found !== "NONE");
  return f.found === "SAME" ? `SAME ${new TextDecoder().decode(f.stored.body)}`.trim() : f.found;
}

/** Returns the bytes that an entry is charged, found as the smallest cache that holds it. */
function cost(k: string, digests: readonly Digest[], c: Completed): number {
  let [low, high] = [0, 1 << 20];
  while (low < high) {
    const middle = (low + high) >> 1;
    const { cache } = setup(middle);
    cache.put(k, digests, c);
    if (cache.has(k, strict)) high = middle;
    else low = middle + 1;
  }
  return low;
}

describe("digest comparison", () => {
  // Columns: name, stored digests, claimed digests, the result, and the result with acceptNoCommonScheme.
  const rows: readonly (readonly [string, Digest[], Digest[], string, string])[] = [
    ["none on either side", [], [], "SAME", "SAME"],
    ["the same", digestList("a", "1"), digestList("a", "1"), "SAME", "SAME"],
    ["a different value", digestList("a", "1"), digestList("a", "2"), "OTHER", "OTHER"],
    ["a prefix of the value", digestList("a", "12"), digestList("a", "1"), "OTHER", "OTHER"],
    ["one of two", digestList("a", "1", "b", "2"), digestList("b", "2"), "SAME", "SAME"],
    ["one of two differs", digestList("a", "1", "b", "2"), digestList("a", "1", "b", "3"), "OTHER", "OTHER"],
    ["in another order", digestList("a", "1", "b", "2"), digestList("b", "2", "a", "1"), "SAME", "SAME"],
    ["an extra scheme on each side", digestList("a", "1", "b", "2"), digestList("a", "1", "c", "2"), "SAME", "SAME"],
    ["none stored", [], digestList("a", "1"), "OTHER", "SAME"],
    ["none given", digestList("a", "1"), [], "OTHER", "SAME"],
    ["no scheme in common", digestList("a", "1"), digestList("b", "1"), "OTHER", "SAME"],
    ["scheme names are case-sensitive", digestList("a", "1"), digestList("A", "1"), "OTHER", "SAME"],
    ["a scheme that is another's value", digestList("a", "b", "c", "d"), digestList("b", "c"), "OTHER", "SAME"],
    [
      "the same bytes with another boundary between scheme and value", digestList("ab", "c"), digestList("a", "bc"), "OTHER",
      "SAME",
    ],
    ["the first of two common differs", digestList("a", "1", "b", "2"), digestList("a", "9", "b", "2"), "OTHER", "OTHER"],
  ];
  it.each(rows)("%s", (_, stored, given, want, lenient) => {
    const { cache } = setup();
    cache.put(key(1), stored, completed(""));
    expect(lookup(cache, key(1), given)).toBe(want);
    expect(lookup(cache, key(1), given, { ...strict, acceptNoCommonScheme: true })).toBe(lenient);
  });

  it("a difference in any byte is a mismatch", () => {
    const { cache } = setup();
    const all = Uint8Array.from({ length: 64 }, (_, i) => i * 4);
    cache.put(key(1), [{ scheme: "raw", value: all }], completed(""));
    expect(lookup(cache, key(1), [{ scheme: "raw", value: new Uint8Array(all) }])).toBe("SAME");
    for (let i = 0; i < all.length; i++) {
      const other = new Uint8Array(all);
      other[i] = (other[i] ?? 0) ^ 0x80;
      expect(lookup(cache, key(1), [{ scheme: "raw", value: other }])).toBe("OTHER");
    }
  });

  it("random digest sets follow the server's rule", async () => {
    const sets = fc.uniqueArray(
      fc.record({ scheme: fc.constantFrom("a", "b", "c", "d"), value: fc.constantFrom(0, 0, 200) }),
      { selector: (d) => d.scheme, maxLength: 4 },
    );
    const digestsOf = (set: readonly { scheme: string; value: number }[]): Digest[] =>
      set.map(({ scheme, value }) => ({ scheme, value: Uint8Array.of(value) }));
    await fc.assert(
      fc.property(sets, sets, fc.boolean(), (stored, given, acceptNoCommonScheme) => {
        const { cache } = setup();
        cache.put(key(1), digestsOf(stored), completed(""));
        const common = given.flatMap((g) => stored.filter((k) => k.scheme === g.scheme).map((k) => k.value === g.value));
        const none = stored.length + given.length === 0 || acceptNoCommonScheme;
        const same = common.length > 0 ? common.every(Boolean) : none;
        expect(lookup(cache, key(1), digestsOf(given), { ...strict, acceptNoCommonScheme })).toBe(same ? "SAME" : "OTHER");
      }),
      { numRuns: 300 },
    );
  });
});

it("an entry keeps its first result until it expires, and can then be replaced", () => {
  const { cache, now } = setup();
  const [k, seven, eight] = [key(7), digestList("sha256", "7"), digestList("sha256", "8")];
  expect(lookup(cache, k, seven)).toBe("NONE");
  cache.put(k, seven, completed("never", 0));
  expect(lookup(cache, k, seven)).toBe("NONE");
  cache.put(k, seven, completed("first", hour));
  cache.put(k, eight, completed("second", 2 * hour));
  cache.put(k, seven, completed("third", 2 * hour));
  expect(lookup(cache, k, seven)).toBe("SAME first");
  expect(lookup(cache, k, eight)).toBe("OTHER");
  expect(lookup(cache, eventKey("other", "event-000007"), seven)).toBe("NONE");
  expect(lookup(cache, key(8), seven)).toBe("NONE");
  now.ms += hour - epsilon;
  expect(lookup(cache, k, seven)).toBe("SAME first");
  now.ms += epsilon;
  expect(lookup(cache, k, seven)).toBe("NONE");
  expect(lookup(cache, k, eight)).toBe("NONE");
  cache.put(k, eight, completed("anew", hour));
  expect(lookup(cache, k, eight)).toBe("SAME anew");
  expect(lookup(cache, k, seven)).toBe("OTHER");
});

describe("an entry expires at the end of the redelivery window", () => {
  // Columns: name, the window at insertion, the completion's age, the current window, and the time left.
  it.each([
    ["an older completion gets the rest of the window", hour, hour / 2, hour, hour / 2],
    ["a completion as old as the window is not cached", hour, hour, 400 * day, 0],
    ["a shorter current window applies", day, 0, hour, hour],
    ["a shorter current window counts from the completion", day, hour / 2, hour, hour / 2],
    ["a longer current window does not extend the entry", hour, 0, day, hour],
    ["an unknown window counts as a day", 400 * day, 0, 0, day],
  ])("%s", (_, windowMs, ageMs, currentWindowMs, leftMs) => {
    const { cache, now } = setup();
    const policy = { ...strict, windowMs: currentWindowMs };
    cache.put(key(1), [], completed("x", windowMs, { ageMs }));
    now.ms += leftMs;
    expect(lookup(cache, key(1), [], policy)).toBe("NONE");
    now.ms -= epsilon;
    expect(lookup(cache, key(1), [], policy)).toBe(leftMs > 0 ? "SAME x" : "NONE");
  });

  it("windowOf defaults to a day", () => {
    expect([0, 5, hour].map((windowMs) => windowOf({ windowMs }))).toEqual([day, 5, hour]);
  });
});

describe("a cached result", () => {
  const full: Stored = {
    outcome: "REJECTED", body: Uint8Array.of(0, 200, 7), contentType: "text/plain", metadata: { a: "1", ["__proto__"]: "2" },
    omitted: "NONE", completedAt: new Date(1_700_000_000_000),
  };
  const copy = (): Stored => structuredClone(full);

  it("has every stored field and the attempt ID", () => {
    const { cache } = setup();
    cache.put(key(1), [], { stored: full, attemptId: "a", windowMs: hour });
    expect(cache.find(key(1), [], strict)).toEqual({ found: "SAME", attemptId: "a", stored: full });
  });

  it("is copied on write and on read", () => {
    const { cache } = setup();
    const [given, value] = [copy(), new TextEncoder().encode("digest")];
    const change = (s: Stored): void => {
      s.body.fill(9);
      Object.assign(s.metadata, { a: "9", b: "9" });
      s.completedAt?.setTime(9);
    };
    cache.put(key(1), [{ scheme: "raw", value }, { scheme: "b", value }], { stored: given, attemptId: "a", windowMs: hour });
    value.fill(9);
    change(given);
    for (let i = 0; i < 2; i++) {
      const f = cache.find(key(1), digestList("b", "digest", "raw", "digest"), strict);
      expect(f).toMatchObject({ found: "SAME", stored: full });
      if (f.found === "SAME") change(f.stored);
    }
  });

  // A body above 64 KiB is not cached, and is reported as omitted.
  it.each([[64 << 10, 64 << 10, "NONE"], [(64 << 10) + 1, 0, "BATCH_BUDGET"]])(
    "with a body of %d bytes keeps %d", (length, want, omitted) => {
      const { cache } = setup();
      cache.put(key(1), [], completed(length));
      const f = cache.find(key(1), [], strict);
      expect(f.found === "SAME" && [f.stored.body.length, f.stored.omitted]).toEqual([want, omitted]);
    },
  );

  it("keeps the reason for an omitted body", () => {
    const { cache } = setup();
    cache.put(key(1), [], { stored: { ...copy(), body: new Uint8Array(), omitted: "SHREDDED" }, attemptId: "", windowMs: hour });
    expect(cache.find(key(1), [], strict)).toMatchObject({ stored: { body: new Uint8Array(), omitted: "SHREDDED" } });
  });
});

describe("capacity", () => {
  const entryBytes = cost(key(0), [], completed("v"));

  it("the oldest entries are evicted regardless of hits, and an entry that can never fit evicts nothing", () => {
    const { cache } = setup(10 * entryBytes);
    for (let i = 0; i < 30; i++) {
      cache.put(key(i), [], completed("v"));
      for (let n = 0; n < 10; n++) cache.has(key(0), strict);
    }
    for (let i = 0; i < 30; i++) expect(lookup(cache, key(i))).toBe(i >= 20 ? "SAME v" : "NONE");
    cache.put(key(98), [], completed(10 * entryBytes));
    expect(lookup(cache, key(98))).toBe("NONE");
    expect(lookup(cache, key(20))).toBe("SAME v");
    cache.put(key(99), [], completed(7 * entryBytes));
    // The new entry takes the space of 8 small ones, so only the entries 28 and 29 remain beside it.
    expect([99, 27, 28].map((i) => cache.has(key(i), strict))).toEqual([true, false, true]);
  });

  it("a cache of size 0 stores nothing", () => {
    const { cache } = setup(0);
    cache.put(key(1), [], completed(""));
    expect(lookup(cache, key(1))).toBe("NONE");
  });

  it("new entries can use all the space of expired ones", () => {
    const { cache, now } = setup(100 * entryBytes);
    cache.put(key(0), [], completed("v", hour));
    for (let i = 1; i < 100; i++) cache.put(key(i), [], completed("v", 60 * second));
    now.ms += hour; // the first entry expires too
    for (let i = 0; i < 100; i++) cache.put(key(1000 + i), [], completed("v"));
    for (let i = 0; i < 100; i++) expect(cache.has(key(1000 + i), strict)).toBe(true);
  });

  it("an entry is charged for its key, digests, metadata and body", () => {
    const stored: Stored = { ...completed("").stored, metadata: { a: "1" } };
    const costs = [
      cost(key(1), [], completed("")), cost(`${key(1)}123`, [], completed("")), cost(key(1), digestList("s", "1"), completed("")),
      cost(key(1), [], completed("", hour, { stored })), cost(key(1), [], completed(1)), cost(key(1), [], completed(1001)),
    ];
    const [bare = 0] = costs;
    // A character costs 2 bytes. The overhead is 48 bytes for a digest, 80 for metadata and 240 for a body.
    expect(costs.map((c) => c - bare)).toEqual([0, 6, 48 + 4, 80 + 4, 240 + 1, 240 + 1001]);
  });
});

it("in random histories, a key is cached exactly if it is unexpired and fits with all newer entries", async () => {
  const step = fc.record({
    passed: fc.nat(2), key: fc.nat(39), size: fc.oneof({ weight: 50, arbitrary: fc.nat(599) }, fc.constant(9000)),
    lasts: fc.integer({ min: 1, max: 60 }), look: fc.nat(39),
  });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 200, size: "max" }), (steps) => {
      const bytesMax = 9000;
      const { cache, now } = setup(bytesMax);
      const inserted: { key: number; expires: number; bytes: number }[] = [];
      const known = (k: number): boolean => {
        let freeBytes = bytesMax;
        for (const p of [...inserted].reverse()) {
          freeBytes -= p.bytes;
          if (freeBytes < 0) return false;
          if (p.key === k) return now.ms < p.expires;
        }
        return false;
      };
      for (const { passed, key: k, size, lasts, look } of steps) {
        now.ms += passed * second;
        const bytes = costOfBody(size);
        if (!known(k) && bytes <= bytesMax) inserted.push({ key: k, expires: now.ms + lasts * second, bytes });
        cache.put(key(k), [], completed(size, lasts * second));
        if (cache.has(key(look), strict) !== known(look)) throw new Error(
          `has(event ${String(look)}) should be ${String(known(look))}`,
        );
      }
    }),
    { numRuns: 50 },
  );
});

const costOfNone = cost(key(0), [], completed(""));
const costOfOne = cost(key(0), [], completed(1)) - 1;
function costOfBody(size: number): number {
  return size === 0 ? costOfNone : costOfOne + size;
}

// vitest.config.ts runs this file with V8 flags that make the heap size reproducible.
describe("heap usage", () => {
  const heap = (): number => {
    gc!();
    gc!();
    const { heapUsed, external } = process.memoryUsage();
    return heapUsed + external;
  };

  // Strings are charged two bytes per character, and V8 stores most in one. So the heap may grow by only half the charge.
  // Columns: name, the number of digests, the body's size, the attempt ID's length and the number of entries.
  it.each([
    ["bare", 0, 0, 0, 4000], ["a digest", 1, 0, 36, 3000], ["digests", 8, 0, 36, 1000],
    ["a short result", 1, 30, 36, 2000], ["a result", 1, 1024, 36, 2000], ["a map that just grew", 0, 0, 0, 4200],
  ])("matches the charged bytes: %s", (_, digests, body, attempt, n) => {
    const before = heap();
    const cache = new CompletedCache(1 << 30);
    let counted = 0;
    for (let i = 0; i < n; i++) {
      const given = Array.from({ length: digests }, (_, d) => ({
        scheme: `jcs-sha256/order.v${String(d)}`, value: new Uint8Array(32).fill(i),
      }));
      const c = completed(body, hour, { attemptId: String(i).padStart(attempt, "0").slice(0, attempt) });
      if (i === 0) counted = n * cost(key(i), given, c);
      cache.put(key(i), given, c);
    }
    const grown = heap() - before;
    expect(cache.has(key(0), strict)).toBe(true);
    expect(grown).toBeLessThan(counted * 1.05);
    expect(grown).toBeGreaterThan(counted * 0.5);
  });

  it("of expired entries is freed as new ones arrive", () => {
    const { cache, now } = setup(1 << 30);
    const before = heap();
    for (let i = 0; i < 400; i++) cache.put(key(i), [], completed(64 << 10, second));
    expect(heap() - before).toBeGreaterThan(400 * (64 << 10));
    now.ms += second;
    for (let i = 0; i < 50; i++) cache.put(key(1000 + i), [], completed(""));
    expect(heap() - before).toBeLessThan(2 << 20);
    expect(cache.has(key(1000), strict)).toBe(true);
  });

  it("does not include a large string that a cached substring was sliced from", () => {
    const { cache } = setup();
    const before = heap();
    for (let i = 0; i < 30; i++) {
      const message = Buffer.alloc(1 << 20, `${String(i)} and so on; `).toString("latin1");
      const cut = (n: number): string => message.slice(n, n + 40);
      const c = completed("", hour, { attemptId: cut(0) });
      const stored = { ...c.stored, contentType: cut(50), metadata: { [cut(100)]: cut(150) } };
      cache.put(eventKey(cut(200), cut(250)), digestList(cut(300), cut(350)), { ...c, stored });
    }
    expect(heap() - before).toBeLessThan(4 << 20);
    expect(cache.has("", strict)).toBe(false); // keeps the cache reachable until here
  });
});

import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";

import { Breaker } from "../../src/transport/breaker.js";
import type { RoundTrip } from "../../src/transport/breaker.js";
import fc from "../fast-check.js";

// Tests the circuit breaker. It opens after a second of failed round trips, and then admits only occasional probe claims.
// A claim calls `admit`, which returns 0 or a retry delay, and then `begin`. Completions bypass it with `beginAlways`.
const secondMs = 1000;
const [probeIntervalMin, probeIntervalMax, probeTimeout] = [250, 1500, 500];
const epsilon = 0.001;

/** "half_open" means that the breaker is open and a probe is in flight. */
type BreakerState = "closed" | "half_open" | "open";

const random = Math.random.bind(Math);
afterEach(() => {
  Math.random = random;
});

/** A breaker with a manual clock and a fixed Math.random. */
class Harness {
  now = 0;
  random = 0;
  readonly breaker = new Breaker(() => this.now);
  readonly probes: RoundTrip[] = [];

  constructor() {
    Math.random = () => this.random;
  }

  /** Applies an event at the time `ms`, and returns the resulting state. */
  at(ms: number, event: Event): BreakerState {
    this.now = ms;
    event(this);
    if (!this.breaker.open) return "closed";
    return this.probes.length > 0 ? "half_open" : "open";
  }
}

type Event = (harness: Harness) => void;

/** A round trip that fails now, after taking `tookMs`. */
function failure(tookMs: number): Event {
  return (harness) => {
    const { now } = harness;
    harness.now = now - tookMs;
    const trip = harness.breaker.beginAlways();
    harness.now = now;
    trip.failed();
  };
}

const response: Event = (harness) => {
  harness.breaker.beginAlways().responded();
};

/** A claim, which becomes a probe in flight if the breaker admits it. */
const claim: Event = (harness) => {
  if (harness.breaker.admit() > 0) return;
  const trip = harness.breaker.begin();
  if (!trip.refused) harness.probes.push(trip);
};

const cancelProbe: Event = (harness) => {
  harness.probes.shift()?.canceled();
};

function repeat(n: number, event: Event): Event {
  return (harness) => {
    for (let i = 0; i < n; i++) event(harness);
  };
}

/** A request that timed out, and a later one that failed. */
const outage: Event = (harness) => {
  failure(2 * secondMs)(harness);
  failure(0)(harness);
};

const isOpen = (breaker: Breaker): boolean => breaker.open;

function openBreaker(): Harness {
  const harness = new Harness();
  harness.at(2 * secondMs, outage);
  expect(harness.breaker.open).toBe(true);
  return harness;
}

describe("state transitions", () => {
  const opensAt2s = [2 * secondMs, outage, "open"] as const;
  // Each step has the time, the event and the expected state.
  const rows: Readonly<Record<string, readonly (readonly [number, Event, BreakerState])[]>> = {
    "one failed round trip does not open it, however long": [[100 * secondMs, failure(99 * secondMs), "closed"]],
    "requests that time out together open it only after another second of failures": [
      [
        5 * secondMs, repeat(9, failure(5 * secondMs)), "closed",
      ], [5999, failure(5 * secondMs), "closed"], [6 * secondMs, failure(5 * secondMs), "open"],
    ],
    "many failures within one second do not open it": [
      [10 * secondMs, repeat(1000, failure(1)), "closed"], [10_998, failure(1), "closed"], [10_999, failure(1), "open"],
    ],
    "the second is counted from the last response": [
      [4 * secondMs, response, "closed"], [
        4999, failure(4 * secondMs), "closed",
      ], [4999, failure(4 * secondMs), "closed"], [5 * secondMs, failure(1), "open"],
    ],
    "a response ends a run of failures": [
      [
        5 * secondMs, failure(5 * secondMs), "closed",
      ], [5 * secondMs, response, "closed"], [6 * secondMs, failure(5 * secondMs), "closed"], [6001, failure(1), "open"],
    ],
    "one slow key among healthy calls does not open it": [
      [5 * secondMs, failure(5 * secondMs), "closed"], [5001, response, "closed"], [
        10 * secondMs, failure(5 * secondMs), "closed",
      ], [10_001, response, "closed"],
      [
        15 * secondMs, failure(5 * secondMs), "closed",
      ], [15_001, response, "closed"], [20 * secondMs, failure(5 * secondMs), "closed"],
    ],
    "one response in ten does not end a run of failures": [
      [10 * secondMs, repeat(9, failure(1)), "closed"], [10 * secondMs, response, "closed"], [11 * secondMs, failure(1), "open"],
    ],
    "two responses in ten end it": [
      [
        10 * secondMs, repeat(9, failure(1)), "closed",
      ], [10 * secondMs, repeat(2, response), "closed"], [11 * secondMs, failure(1), "closed"],
    ],
    "failures far apart are not one run": [
      [secondMs, failure(secondMs), "closed"], [12_001, failure(999), "closed"], [14 * secondMs, failure(secondMs), "open"],
    ],
    "consecutive long failures are one run": [
      [60 * secondMs, failure(60 * secondMs), "closed"], [120 * secondMs, failure(60 * secondMs), "open"],
    ],
    "a probe is admitted when due, and the breaker is half open while it is in flight": [
      opensAt2s, [
        2 * secondMs + probeIntervalMin / 2 - epsilon, claim, "open",
      ], [2 * secondMs + probeIntervalMin / 2, claim, "half_open"],
      [2 * secondMs + probeIntervalMin / 2, cancelProbe, "open"],
    ],
    "one response closes it": [
      opensAt2s, [3 * secondMs, claim, "half_open"], [3 * secondMs, response, "closed"],
      [3 * secondMs, failure(2 * secondMs), "closed"],
    ],
    "calls from the last outage do not reopen it": [
      opensAt2s, [3 * secondMs, response, "closed"], [7 * secondMs, repeat(2, failure(4001)), "closed"],
      [7 * secondMs, failure(4 * secondMs), "closed"], [7 * secondMs, failure(0), "open"],
    ],
    "a completion's response closes it without a probe": [opensAt2s, [2 * secondMs, response, "closed"]],
    "a failure while it is open keeps it open": [
      opensAt2s, [3 * secondMs, claim, "half_open"], [4 * secondMs, failure(secondMs), "half_open"],
    ],
    "it reopens under the same conditions": [
      opensAt2s, [3 * secondMs, claim, "half_open"], [3 * secondMs, response, "closed"], [4 * secondMs, cancelProbe, "closed"],
      [4 * secondMs, failure(secondMs), "closed"], [4 * secondMs, failure(0), "open"],
    ],
  };
  it.each(Object.entries(rows))("%s", (_, events) => {
    const harness = new Harness();
    events.forEach(([at, event, want], i) => {
      expect(harness.at(at, event), `after event ${String(i)}, at ${String(at)}`).toBe(want);
    });
  });
});

it.each([0, 0.5, 0.999])("the probe interval doubles up to its limit, and half of it is jitter (random: %d)", (draw) => {
  const harness = new Harness();
  harness.random = draw;
  harness.at(2 * secondMs, outage);
  let last = 2 * secondMs;
  for (const interval of [probeIntervalMin, 500, 1000, probeIntervalMax, probeIntervalMax, probeIntervalMax]) {
    const due = last + (interval * (1 + draw)) / 2;
    harness.now = due - epsilon;
    const early = harness.breaker.admit();
    // The retry delay is the time until the probe is due, plus up to half an interval.
    expect(early).toBeCloseTo(epsilon + (draw * interval) / 2, 6);
    harness.now = due;
    expect(harness.breaker.admit()).toBe(0);
    last = due;
  }
});

it.each([probeIntervalMax, 5 * secondMs, 60 * secondMs])(
  "a sequential caller is refused between probes that take %d ms",
  (timeout) => {
    const harness = openBreaker();
    harness.now += probeIntervalMax;
    for (let i = 0; i < 10; i++) {
      harness.random = i / 10;
      expect(harness.breaker.admit()).toBe(0);
      const probe = harness.breaker.begin();
      harness.now += timeout;
      probe.failed();
      const failedAt = harness.now;
      harness.now = failedAt + probeIntervalMin - epsilon;
      expect(harness.breaker.admit() > 0, `after probe ${String(i)}`).toBe(true);
      harness.now = failedAt + probeIntervalMax;
    }
  },
);

it("other failures do not postpone the next probe", () => {
  const harness = openBreaker();
  const probeAfter = (failure: string): RoundTrip => {
    expect(harness.breaker.admit(), failure).toBe(0);
    return harness.breaker.begin();
  };
  harness.now += probeIntervalMax;
  harness.breaker.beginAlways().failed();
  const fast = probeAfter("a failed completion");
  harness.now += probeIntervalMin - 1; // just before the next probe is due
  fast.failed();
  harness.now += 1;
  const older = probeAfter("a failure within the interval");
  harness.now += probeIntervalMax;
  probeAfter("a hanging probe").failed();
  harness.now += probeIntervalMax;
  older.failed();
  probeAfter("the failure of an older probe");
});

it("the probe constants detect recovery within 2 s, and end a probe before the next is due", () => {
  expect(probeIntervalMax).toBeLessThanOrEqual(2 * secondMs - probeTimeout);
  expect(probeTimeout).toBeLessThanOrEqual(probeIntervalMax / 2);
});

it("while open, each probe admits one round trip, with a short timeout if another is in flight", () => {
  const harness = new Harness();
  const closedTrip = harness.breaker.begin();
  expect([closedTrip.refused, closedTrip.limitMs]).toEqual([false, 0]);
  harness.at(2 * secondMs, outage);
  expect(harness.breaker.begin().refused).toBe(true);
  /** Starts a probe, and checks its timeout. A limit of 0 means the normal timeout. */
  const probe = (limitMs: number): RoundTrip => {
    harness.now += 2 * secondMs;
    expect(harness.breaker.admit()).toBe(0);
    const trip = harness.breaker.begin();
    expect([trip.refused, trip.limitMs]).toEqual([false, limitMs]);
    expect(harness.breaker.begin().refused, "a second trip for one probe").toBe(true);
    return trip;
  };
  const [first, second] = [probe(0), probe(probeTimeout)];
  harness.breaker.beginAlways().failed(); // a completion
  const third = probe(probeTimeout);
  first.canceled();
  second.canceled();
  third.failed();
  const late = probe(0);
  harness.breaker.beginAlways().responded();
  expect(harness.breaker.begin().limitMs).toBe(0);
  harness.now += 2 * secondMs;
  outage(harness);
  const again = probe(probeTimeout); // a probe from the previous outage is still in flight
  late.canceled();
  again.canceled();
  probe(0);
});

describe("failures open the breaker, a response closes it, and a cancellation does neither", () => {
  // Columns: how a round trip ends, whether that opens a closed breaker, and whether it closes an open one.
  const ends = [["responded", false, true], ["failed", true, false], ["canceled", false, false]] as const;
  const begins = {
    claims: (breaker: Breaker): RoundTrip => {
      breaker.admit();
      return breaker.begin();
    },
    always: (breaker: Breaker): RoundTrip => breaker.beginAlways(),
  };
  const rows = ends.flatMap(([end, opens, closes]) =>
    Object.entries(begins).map(([kind, begin]) => ({ end, kind, begin, opens, closes })),
  );
  it.each(rows)("$end, $kind", ({ end, begin, opens, closes }) => {
    const harness = new Harness();
    const { breaker } = harness;
    for (let i = 0; i < 2; i++) {
      const trip = begin(breaker);
      harness.now += secondMs;
      trip[end]();
    }
    expect(breaker.open).toBe(opens);
    while (!isOpen(breaker)) harness.at(harness.now + secondMs, failure(secondMs));
    harness.now += probeIntervalMax;
    const trip = begin(breaker);
    expect(trip.refused).toBe(false);
    trip[end]();
    expect(isOpen(breaker)).toBe(!closes);
  });
});

it("a probe that was admitted but not started does not carry over to the next outage", () => {
  const harness = openBreaker();
  harness.now += probeIntervalMax;
  harness.breaker.admit();
  response(harness);
  repeat(2, failure(0))(harness);
  harness.now += 2 * secondMs;
  failure(secondMs)(harness);
  expect([harness.breaker.open, harness.breaker.begin().refused]).toEqual([true, true]);
});

it("while open, admit and begin both reject claims, except for a probe", () => {
  expect(new Breaker().admit()).toBe(0);
  const harness = openBreaker();
  expect(harness.breaker.admit()).toBeGreaterThan(0);
  expect(harness.breaker.begin().refused).toBe(true);
  harness.now += probeIntervalMax;
  harness.breaker.admit();
  const probe = harness.breaker.begin();
  probe.canceled();
  expect([probe.refused, harness.breaker.open, harness.breaker.begin().refused]).toEqual([false, true, true]);
});

it("of 20,000 claims in 2 s, only the due probes are sent, and the rest get a retry delay", () => {
  const harness = openBreaker();
  let [deferred, sent] = [0, 0];
  for (let i = 0; i < 20; i++) {
    harness.now += 100;
    harness.random = i / 20;
    for (let n = 0; n < 1000; n++) {
      const afterMs = harness.breaker.admit();
      if (afterMs === 0 && !harness.breaker.begin().refused) sent++;
      if (afterMs > 0 && afterMs <= (3 * probeIntervalMax) / 2) deferred++;
    }
  }
  expect(deferred + sent).toBe(20_000);
  expect(sent).toBeGreaterThanOrEqual(3);
  expect(sent).toBeLessThanOrEqual(6);
});

it("in random histories, a response closes the breaker, and probes are limited by elapsed time", async () => {
  const draw = fc.double({ min: 0, max: 0.999, noNaN: true });
  // `what` selects a response (0), a failure (1 to 7) or a claim.
  const step = fc.record({ passed: fc.nat(300), what: fc.nat(19), took: fc.nat(5000), draw });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 400, size: "max" }), (steps) => {
      const harness = new Harness();
      const { breaker } = harness;
      let [since, trips, due] = [0, 0, 0];
      for (const { passed, what, took, draw } of steps) {
        harness.now += passed;
        harness.random = draw;
        const was = isOpen(breaker);
        if (what === 0) {
          response(harness);
          if (isOpen(breaker)) throw new Error("still open after a response");
        } else if (what < 8) {
          failure(Math.min(took, harness.now))(harness);
        } else {
          const afterMs = breaker.admit();
          if (isOpen(breaker) && afterMs === 0) due = harness.now + probeIntervalMax; // the next probe must be admitted by then
          if (afterMs > 0 && harness.now >= due) throw new Error("an overdue probe was not admitted");
          const trip = breaker.begin();
          if (was && !trip.refused) trips++;
          if (!trip.refused) trip.canceled();
        }
        if (isOpen(breaker) && !was) [since, trips, due] = [harness.now, 0, harness.now + probeIntervalMin];
        // The first few intervals are shorter. After them, probes are at least half of the maximum interval apart.
        const limit = 4 + (harness.now - since) / (probeIntervalMax / 2);
        if (isOpen(breaker) && trips > limit) throw new Error(`${String(trips)} trips, want at most ${String(limit)}`);
      }
    }),
    { numRuns: 50 },
  );
});

describe("with the default clock", () => {
  beforeEach(() => {
    vi.useFakeTimers();
  });
  afterEach(() => {
    vi.useRealTimers();
  });

  it("the breaker opens, rejects claims, admits a probe and closes", () => {
    const breaker = new Breaker();
    for (let i = 0; i < 2; i++) {
      const trip = breaker.begin();
      vi.advanceTimersByTime(secondMs);
      trip.failed();
    }
    expect(breaker.admit() > 0).toBe(true);
    vi.advanceTimersByTime(probeIntervalMin);
    expect(breaker.admit()).toBe(0);
    breaker.begin().responded();
    expect(breaker.open).toBe(false);
  });
});

it.each([
  [60 * secondMs, "closed"],
  [5 * secondMs, "open"],
])("%i ms after an outage without any probe, the breaker is %s", (idleMs, state) => {
  const harness = new Harness();
  harness.at(secondMs, failure(secondMs));
  expect(harness.at(3 * secondMs, failure(secondMs))).toBe("open");
  expect(harness.at(3 * secondMs + idleMs, ({ breaker }) => void breaker.admit())).toBe(state);
});

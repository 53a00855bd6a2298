import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";

import { Breaker } from "../../src/transport/breaker.js";
import type { RoundTrip } from "../../src/transport/breaker.js";
import fc from "../fast-check.js";

const s = 1000;
const [probeFirst, probeLast, probeTimeout] = [250, 1500, 500];
const least = 0.001;

/** "half_open" means that the breaker is open and a probe is in flight. */
type BreakerState = "closed" | "half_open" | "open";

const random = Math.random.bind(Math);
afterEach(() => {
  Math.random = random;
});

/** A breaker on a clock that is set by hand. */
class Bench {
  now = 0;
  draw = 0;
  readonly breaker = new Breaker(() => this.now);
  readonly probes: RoundTrip[] = [];

  constructor() {
    Math.random = () => this.draw;
  }

  /** Something happens at a time, and the state is then. */
  at(ms: number, what: Event): BreakerState {
    this.now = ms;
    what(this);
    if (!this.breaker.open) return "closed";
    return this.probes.length > 0 ? "half_open" : "open";
  }
}

type Event = (b: Bench) => void;

/** A trip that took so long and was not answered. */
function fails(tookMs: number): Event {
  return (b) => {
    const { now } = b;
    b.now = now - tookMs;
    const trip = b.breaker.beginAlways();
    b.now = now;
    trip.failed();
  };
}

const answers: Event = (b) => {
  b.breaker.beginAlways().responded();
};

/** A claim that comes in and goes as far as it is let. */
const claims: Event = (b) => {
  if (b.breaker.admit() > 0) return;
  const trip = b.breaker.begin();
  if (!trip.refused) b.probes.push(trip);
};

const leaves: Event = (b) => {
  b.probes.shift()?.canceled();
};

function many(n: number, what: Event): Event {
  return (b) => {
    for (let i = 0; i < n; i++) what(b);
  };
}

/** A request that timed out, and a later one that failed. */
const outage: Event = (b) => {
  fails(2 * s)(b);
  fails(0)(b);
};

const isOpen = (breaker: Breaker): boolean => breaker.open;

function opened(): Bench {
  const b = new Bench();
  b.at(2 * s, outage);
  expect(b.breaker.open).toBe(true);
  return b;
}

describe("the machine", () => {
  const open2 = [2 * s, outage, "open"] as const;
  const rows: Readonly<Record<string, readonly (readonly [number, Event, BreakerState])[]>> = {
    "one trip is not enough, however long": [[100 * s, fails(99 * s), "closed"]],
    "requests that time out together leave their retries a second": [
      [5 * s, many(9, fails(5 * s)), "closed"], [5999, fails(5 * s), "closed"], [6 * s, fails(5 * s), "open"],
    ],
    "many within a second are not": [
      [10 * s, many(1000, fails(1)), "closed"], [10_998, fails(1), "closed"], [10_999, fails(1), "open"],
    ],
    "the silence begins with the last answer": [
      [4 * s, answers, "closed"], [4999, fails(4 * s), "closed"], [4999, fails(4 * s), "closed"], [5 * s, fails(1), "open"],
    ],
    "an answer ends a run": [
      [5 * s, fails(5 * s), "closed"], [5 * s, answers, "closed"], [6 * s, fails(5 * s), "closed"], [6001, fails(1), "open"],
    ],
    "one slow key among others": [
      [5 * s, fails(5 * s), "closed"], [5001, answers, "closed"], [10 * s, fails(5 * s), "closed"], [10_001, answers, "closed"],
      [15 * s, fails(5 * s), "closed"], [15_001, answers, "closed"], [20 * s, fails(5 * s), "closed"],
    ],
    "one answer in ten does not end a run": [
      [10 * s, many(9, fails(1)), "closed"], [10 * s, answers, "closed"], [11 * s, fails(1), "open"],
    ],
    "two in ten do": [
      [10 * s, many(9, fails(1)), "closed"], [10 * s, many(2, answers), "closed"], [11 * s, fails(1), "closed"],
    ],
    "failures far apart are no run": [[s, fails(s), "closed"], [12_001, fails(999), "closed"], [14 * s, fails(s), "open"]],
    "failures of long trips are one": [[60 * s, fails(60 * s), "closed"], [120 * s, fails(60 * s), "open"]],
    "a probe is let in when it is due, and half open while it is out": [
      open2, [2 * s + probeFirst / 2 - least, claims, "open"], [2 * s + probeFirst / 2, claims, "half_open"],
      [2 * s + probeFirst / 2, leaves, "open"],
    ],
    "one answer closes": [open2, [3 * s, claims, "half_open"], [3 * s, answers, "closed"], [3 * s, fails(2 * s), "closed"]],
    "calls from the last outage do not reopen it": [
      open2, [3 * s, answers, "closed"], [7 * s, many(2, fails(4001)), "closed"],
      [7 * s, fails(4 * s), "closed"], [7 * s, fails(0), "open"],
    ],
    "a completion closes it too, without a probe": [open2, [2 * s, answers, "closed"]],
    "what fails while it is open keeps it so": [open2, [3 * s, claims, "half_open"], [4 * s, fails(s), "half_open"]],
    "it opens again as it did at first": [
      open2, [3 * s, claims, "half_open"], [3 * s, answers, "closed"], [4 * s, leaves, "closed"],
      [4 * s, fails(s), "closed"], [4 * s, fails(0), "open"],
    ],
  };
  it.each(Object.entries(rows))("%s", (_, events) => {
    const b = new Bench();
    events.forEach(([at, what, want], i) => {
      expect(b.at(at, what), `after event ${String(i)}, at ${String(at)}`).toBe(want);
    });
  });
});

it.each([0, 0.5, 0.999])("the time between probes doubles up to its bound, and half is jitter: %d", (draw) => {
  const b = new Bench();
  b.draw = draw;
  b.at(2 * s, outage);
  let last = 2 * s;
  for (const between of [probeFirst, 500, 1000, probeLast, probeLast, probeLast]) {
    const due = last + (between * (1 + draw)) / 2;
    b.now = due - least;
    const early = b.breaker.admit();
    // Told to come when it is due, or up to half an interval later.
    expect(early).toBeCloseTo(least + (draw * between) / 2, 6);
    b.now = due;
    expect(b.breaker.admit()).toBe(0);
    last = due;
  }
});

it.each([probeLast, 5 * s, 60 * s])("a sequential caller is refused between probes that take %d ms", (timeout) => {
  const b = opened();
  b.now += probeLast;
  for (let i = 0; i < 10; i++) {
    b.draw = i / 10;
    expect(b.breaker.admit()).toBe(0);
    const probe = b.breaker.begin();
    b.now += timeout;
    probe.failed();
    const failedAt = b.now;
    b.now = failedAt + probeFirst - least;
    expect(b.breaker.admit() > 0, `after probe ${String(i)}`).toBe(true);
    b.now = failedAt + probeLast;
  }
});

it("other failures do not postpone the next probe", () => {
  const b = opened();
  const probeAfter = (failure: string): RoundTrip => {
    expect(b.breaker.admit(), failure).toBe(0);
    return b.breaker.begin();
  };
  b.now += probeLast;
  b.breaker.beginAlways().failed();
  const fast = probeAfter("a failed completion");
  b.now += probeFirst - 1; // the next probe is due after probeFirst
  fast.failed();
  b.now += 1;
  const older = probeAfter("a failure within the interval");
  b.now += probeLast;
  probeAfter("a hanging probe").failed();
  b.now += probeLast;
  older.failed();
  probeAfter("the failure of an older probe");
});

it("who is back is met within 2 s, and a probe is over when the next is due", () => {
  expect(probeLast).toBeLessThanOrEqual(2 * s - probeTimeout);
  expect(probeTimeout).toBeLessThanOrEqual(probeLast / 2);
});

it("of what is queued when it opens one trip is sent for each probe, and only the first under way takes its time", () => {
  const b = new Bench();
  const asks = b.breaker.begin();
  expect([asks.refused, asks.limitMs]).toEqual([false, 0]);
  b.at(2 * s, outage);
  expect(b.breaker.begin().refused).toBe(true);
  const probe = (limitMs: number): RoundTrip => {
    b.now += 2 * s;
    expect(b.breaker.admit()).toBe(0);
    const trip = b.breaker.begin();
    expect([trip.refused, trip.limitMs]).toEqual([false, limitMs]);
    expect(b.breaker.begin().refused, "a second trip for one probe").toBe(true);
    return trip;
  };
  const [first, second] = [probe(0), probe(probeTimeout)];
  b.breaker.beginAlways().failed(); // a completion
  const third = probe(probeTimeout);
  first.canceled();
  second.canceled();
  third.failed();
  const late = probe(0);
  b.breaker.beginAlways().responded();
  expect(b.breaker.begin().limitMs).toBe(0);
  b.now += 2 * s;
  outage(b);
  const again = probe(probeTimeout); // one of the last time is still out
  late.canceled();
  again.canceled();
  probe(0);
});

describe("what a trip that is over says of the other side", () => {
  const ends = [["responded", false, true], ["failed", true, false], ["canceled", false, false]] as const;
  const begins = {
    claims: (b: Breaker): RoundTrip => {
      b.admit();
      return b.begin();
    },
    always: (b: Breaker): RoundTrip => b.beginAlways(),
  };
  const rows = ends.flatMap(([end, opens, closes]) =>
    Object.entries(begins).map(([kind, begin]) => ({ end, kind, begin, opens, closes })),
  );
  it.each(rows)("$end, $kind", ({ end, begin, opens, closes }) => {
    const b = new Bench();
    const { breaker } = b;
    for (let i = 0; i < 2; i++) {
      const trip = begin(breaker);
      b.now += s;
      trip[end]();
    }
    expect(breaker.open).toBe(opens);
    while (!isOpen(breaker)) b.at(b.now + s, fails(s));
    b.now += probeLast;
    const trip = begin(breaker);
    expect(trip.refused).toBe(false);
    trip[end]();
    expect(isOpen(breaker)).toBe(!closes);
  });
});

it("a probe that was let in and has not begun is none of the next time that it opens", () => {
  const b = opened();
  b.now += probeLast;
  b.breaker.admit();
  answers(b);
  many(2, fails(0))(b);
  b.now += 2 * s;
  fails(s)(b);
  expect([b.breaker.open, b.breaker.begin().refused]).toEqual([true, true]);
});

it("while it is open neither gate lets claims through but for a probe", () => {
  expect(new Breaker().admit()).toBe(0);
  const b = opened();
  expect(b.breaker.admit()).toBeGreaterThan(0);
  expect(b.breaker.begin().refused).toBe(true);
  b.now += probeLast;
  b.breaker.admit();
  const probe = b.breaker.begin();
  probe.canceled();
  expect([probe.refused, b.breaker.open, b.breaker.begin().refused]).toEqual([false, true, true]);
});

it("of a thousand that come at once as many trips are made as probes are due, and all others are told when to come", () => {
  const b = opened();
  let [told, sent] = [0, 0];
  for (let i = 0; i < 20; i++) {
    b.now += 100;
    b.draw = i / 20;
    for (let n = 0; n < 1000; n++) {
      const afterMs = b.breaker.admit();
      if (afterMs === 0 && !b.breaker.begin().refused) sent++;
      if (afterMs > 0 && afterMs <= (3 * probeLast) / 2) told++;
    }
  }
  expect(told + sent).toBe(20_000);
  expect(sent).toBeGreaterThanOrEqual(3);
  expect(sent).toBeLessThanOrEqual(6);
});

it("whatever happens, an answer closes, and trips while it is open are bounded by time", () => {
  const draw = fc.double({ min: 0, max: 0.999, noNaN: true });
  const step = fc.record({ passed: fc.nat(300), what: fc.nat(19), took: fc.nat(5000), draw });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 400, size: "max" }), (steps) => {
      const b = new Bench();
      const { breaker } = b;
      let [since, trips, due] = [0, 0, 0];
      for (const { passed, what, took, draw } of steps) {
        b.now += passed;
        b.draw = draw;
        const was = isOpen(breaker);
        if (what === 0) {
          answers(b);
          if (isOpen(breaker)) throw new Error("open after an answer");
        } else if (what < 8) {
          fails(Math.min(took, b.now))(b);
        } else {
          const afterMs = breaker.admit();
          if (isOpen(breaker) && afterMs === 0) due = b.now + probeLast; // the next is let in by then
          if (afterMs > 0 && b.now >= due) throw new Error("no probe is let in");
          const trip = breaker.begin();
          if (was && !trip.refused) trips++;
          if (!trip.refused) trip.canceled();
        }
        if (isOpen(breaker) && !was) [since, trips, due] = [b.now, 0, b.now + probeFirst];
        const most = 4 + (b.now - since) / (probeLast / 2);
        if (isOpen(breaker) && trips > most) throw new Error(`${String(trips)} trips, want at most ${String(most)}`);
      }
    }),
    { numRuns: 50 },
  );
});

describe("by the real clock", () => {
  beforeEach(() => {
    vi.useFakeTimers();
  });
  afterEach(() => {
    vi.useRealTimers();
  });

  it("it opens, refuses and lets probes in", () => {
    const breaker = new Breaker();
    for (let i = 0; i < 2; i++) {
      const trip = breaker.begin();
      vi.advanceTimersByTime(s);
      trip.failed();
    }
    expect(breaker.admit() > 0).toBe(true);
    vi.advanceTimersByTime(probeFirst);
    expect(breaker.admit()).toBe(0);
    breaker.begin().responded();
    expect(breaker.open).toBe(false);
  });
});

it.each([
  [60 * s, "closed"],
  [5 * s, "open"],
])("%i ms after an outage that no probe has watched, it is %s", (idleMs, state) => {
  const b = new Bench();
  b.at(s, fails(s));
  expect(b.at(3 * s, fails(s))).toBe("open");
  expect(b.at(3 * s + idleMs, ({ breaker }) => void breaker.admit())).toBe(state);
});

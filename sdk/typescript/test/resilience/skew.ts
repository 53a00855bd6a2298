/** Clock skew between client and server, and clock jumps. */

import { describe, expect, test, vi } from "vitest";
import { leaseClock, sleep } from "../../src/runtime/clock.js";
import { WarifuError } from "../../src/index.js";
import { soak } from "../soak.js";
import { consumer, event, hour, minute, newServer, runSimulated, expectWarifuError, second } from "./simulation.js";

const leaseMs = 10 * second;
const year = 365 * 24 * hour;

// The client measures a lease on its own clock, from when it sent the request. Skew therefore has no effect.
test.each([
  ["in sync", 0], ["behind", -hour], ["ahead", hour], ["a year ahead", year], ["a year behind", -year],
])("leases are renewed and expire on time when the server's clock is %s", async (_, skewMs) => {
  const server = newServer(skewMs);
  expect(server.clock.now().getTime() - Date.now()).toBe(skewMs);
  const client = server.client();
  const other = server.client();
  const longMs = leaseMs * soak(4, 30);
  await runSimulated(async () => {
    const result = await client.do(event("e"), async (grant, signal) => {
      if (grant.unprotected) throw new Error("expected a protected grant");
      expect(Math.abs(grant.leaseUntilMs - leaseClock() - leaseMs)).toBeLessThan(1);
      for (let ms = 0; ms < longMs; ms += leaseMs / 2) {
        const got = await other.claim(event("e"));
        if (got.decision !== "IN_PROGRESS") throw new Error(`after ${ms} ms it is ${got.decision}`);
        expect(got.retryAfterMs).toBeLessThanOrEqual(2 * leaseMs);
        await sleep(leaseMs / 2);
      }
      expect(signal.aborted).toBe(false);
    }, { leaseMs });
    expect(result.decision).toBe("GRANTED");
    const abandoned = await client.claim(event("f"), { leaseMs });
    if (abandoned.decision !== "GRANTED") throw new Error(abandoned.decision);
    await sleep(abandoned.grant.leaseUntilMs - leaseClock());
    const taken = await other.claim(event("f"));
    expect([taken.decision, server.lookup(consumer, "f").attempt], "at the lease deadline on the client's clock")
      .toEqual(["GRANTED", 2]);
  });
});

test.each([
  // Columns: name, the event's age by the server's clock, and the decision or error. The retention is 48 hours.
  ["a minute in the future", -minute, "GRANTED"], ["an hour old", hour, "GRANTED"],
  ["an hour in the future", -hour, "INVALID"], ["three days old", 72 * hour, "TOO_OLD"],
])("an event that is %s is judged by the server's clock, not the client's", async (_, ageMs, want) => {
  const server = newServer(year);
  const timedEvent = { ...event("e"), time: new Date(server.clock.now().getTime() - ageMs) };
  const client = server.client();
  const kind = (e: unknown): unknown => (e instanceof WarifuError ? e.kind : e);
  expect(await runSimulated(() => client.claim(timedEvent).then((c) => c.decision, kind))).toBe(want);
});

describe("a clock jump during a lease", () => {
  test.each([
    // Columns: name, the jump, and whether the lease is lost.
    ["the server's clock jumps by less than the lease: the lease is kept", 5 * second, false],
    ["the server's clock jumps by more than the lease: the lease is lost", 11 * second, true],
    ["the server's clock jumps back: the lease is kept", -hour, false],
  ])("%s", async (_, jumpMs, lost) => {
    const server = newServer();
    await runSimulated(async () => {
      const work = server.client().do(event("e"), async (_grant, signal) => {
        server.clock.advance(jumpMs);
        if (!(await sleep(minute, signal))) throw signal.reason;
      }, { leaseMs });
      if (lost) expect(await expectWarifuError(work)).toMatchObject({ kind: "LEASE_LOST", cause: { kind: "STALE" } });
      else expect(await work).toMatchObject({ decision: "GRANTED" });
    });
  });

  // After a machine sleeps, only its wall clock has advanced. Every extension fails, so the client must detect the expiry
  // itself.
  test.each([
    // Columns: name, the jump, and when the 40 s lease is lost. The client checks its clocks every 10 s, and gives a lease
    // up one second before it expires.
    ["the client's wall clock jumps past the lease: the lease is lost early", 41 * second, 10 * second],
    ["the client's wall clock jumps back: the lease is lost on time", -hour, 39 * second],
  ])("%s", async (_, jumpMs, lostAfterMs) => {
    const server = newServer();
    server.unavailable(0, "extend");
    await runSimulated(async () => {
      const start = performance.now();
      const work = server.client().do(event("e"), async (_grant, signal) => {
        const slept = sleep(minute, signal); // reading the signal after the jump would abort it at once
        vi.setSystemTime(Date.now() + jumpMs);
        if (!(await slept)) throw signal.reason;
      }, { leaseMs: 40 * second });
      expect(await expectWarifuError(work)).toMatchObject({ kind: "LEASE_LOST" });
      expect(Math.abs(performance.now() - start - lostAfterMs)).toBeLessThan(10);
    });
  });
});

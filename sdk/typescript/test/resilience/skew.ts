/** Clocks that do not agree, and clocks that jump. */

import { describe, expect, test, vi } from "vitest";
import { leaseClock, sleep } from "../../src/runtime/clock.js";
import { WarifuError } from "../../src/index.js";
import { soak } from "../soak.js";
import { consumer, event, hour, minute, newServer, play, refusal, second } from "./play.js";

const leaseMs = 10 * second;
const year = 365 * 24 * hour;

// Leases are counted from when the client sent, on its own clock, and the server's are its
// own: what is held stays held, and what is late is late.
test.each([
  ["alike", 0], ["behind", -hour], ["ahead", hour], ["a year ahead", year], ["a year behind", -year],
])("the server's clock is %s", async (_, skewMs) => {
  const server = newServer(skewMs);
  expect(server.clock.now().getTime() - Date.now()).toBe(skewMs);
  const client = server.client();
  const other = server.client();
  const longMs = leaseMs * soak(4, 30);
  await play(async () => {
    const result = await client.do(event("e"), async (grant, signal) => {
      if (grant.unprotected) throw new Error("nobody protects it");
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
    expect([taken.decision, server.lookup(consumer, "f").attempt], "when the client's clock says that the lease is over")
      .toEqual(["GRANTED", 2]);
  });
});

test.each([
  ["a minute in the future", -minute, "GRANTED"], ["an hour old", hour, "GRANTED"],
  ["an hour in the future", -hour, "INVALID"], ["three days old", 72 * hour, "TOO_OLD"],
])("an event that is %s by the server's clock, whatever the client's says", async (_, ageMs, want) => {
  const server = newServer(year);
  const asked = { ...event("e"), time: new Date(server.clock.now().getTime() - ageMs) };
  const client = server.client();
  const kind = (e: unknown): unknown => (e instanceof WarifuError ? e.kind : e);
  expect(await play(() => client.claim(asked).then((c) => c.decision, kind))).toBe(want);
});

describe("a clock jumps under a lease", () => {
  test.each([
    ["the server's, by less than the lease", 5 * second, false],
    ["the server's, by more than the lease", 11 * second, true],
    ["the server's, back", -hour, false],
  ])("%s", async (_, jumpMs, lost) => {
    const server = newServer();
    await play(async () => {
      const work = server.client().do(event("e"), async (_grant, signal) => {
        server.clock.advance(jumpMs);
        if (!(await sleep(minute, signal))) throw signal.reason;
      }, { leaseMs });
      if (lost) expect(await refusal(work)).toMatchObject({ kind: "LEASE_LOST", cause: { kind: "STALE" } });
      else expect(await work).toMatchObject({ decision: "GRANTED" });
    });
  });

  // A machine that slept: its monotonic clock stood still, and only the wall clock tells. No
  // heartbeat is answered, so that the client is on its own.
  test.each([
    ["the client's wall clock, on", 41 * second, 10 * second],
    ["the client's wall clock, back", -hour, 39 * second],
  ])("%s", async (_, jumpMs, lostAfterMs) => {
    const server = newServer();
    server.unavailable(0, "extend");
    await play(async () => {
      const began = performance.now();
      const work = server.client().do(event("e"), async (_grant, signal) => {
        const slept = sleep(minute, signal); // reading the signal after the jump would abort it at once
        vi.setSystemTime(Date.now() + jumpMs);
        if (!(await slept)) throw signal.reason;
      }, { leaseMs: 40 * second });
      expect(await refusal(work)).toMatchObject({ kind: "LEASE_LOST" });
      expect(Math.abs(performance.now() - began - lostAfterMs)).toBeLessThan(10);
    });
  });
});

/** Lost, refused and delayed requests do not change the outcome of an event. */

import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Client, Granted, Reconciled } from "../../src/index.js";
import { textOf, WarifuError } from "../../src/index.js";
import type { Call, Fault, Link } from "../../src/testing.js";
import { soak } from "../soak.js";
import { consumer, deliverUntilAccepted, event, hour, Ledger, minute, newServer, runSimulated, second } from "./simulation.js";

/** How often a client sends a call by default. */
const tries = 3;
/** How often the test repeats a call that fails as UNAVAILABLE. */
const roundsMax = 20;

/** Faults that affect `n` consecutive requests: the response is lost, the request is refused, or the response is late. */
const faults: Readonly<Record<string, (link: Link, n: number, call: Call) => Fault>> = {
  lost: (link, n, call) => link.loseReplies(n, call),
  refused: (link, n, call) => link.unavailable(n, call),
  late: (link, n, call) => link.slow(n, minute, call),
};

async function retryWhileUnavailable<T>(call: () => Promise<T>): Promise<T> {
  for (let n = 0; ; n++) {
    try {
      return await call();
    } catch (error) {
      if (!(error instanceof WarifuError) || error.kind !== "UNAVAILABLE" || n === roundsMax) throw error;
      await sleep(error.retryAfterMs);
    }
  }
}

/** Claims, releases, claims again, extends and completes one event. It returns the last fencing token. */
async function runLifecycle(client: Client, id: string): Promise<bigint> {
  const claim = async (attemptId: string): Promise<Granted["grant"]> => {
    const got = await retryWhileUnavailable(() => client.claim(event(id), { attemptId, leaseMs: hour }));
    if (got.decision !== "GRANTED") throw new Error(`${id} is ${got.decision}`);
    return got.grant;
  };
  const first = await claim("6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e201");
  await retryWhileUnavailable(() => client.release(first));
  const second = await claim("6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e202");
  expect(second).toMatchObject({ attempt: 2, takeover: "RELEASED" });
  expect(second.fence).toBeGreaterThan(first.fence);
  const held = await retryWhileUnavailable(() => client.extend(second, { leaseMs: 2 * hour }));
  expect(held.leaseUntilMs).toBeGreaterThan(second.leaseUntilMs);
  await retryWhileUnavailable(() => client.complete(held, { body: "x" }));
  expect(await retryWhileUnavailable(() => client.lookup(consumer, id))).toMatchObject({ state: "COMPLETED" });
  return held.fence;
}

// Each fault hits as many requests as the client tries, so that the call fails once. A soak run covers 1 to 4 requests.
const faultsMin = soak(tries, 1);
const faultsMax = soak(tries, tries + 1);

test.each(Object.keys(faults))("an event's lifecycle is unchanged when one kind of call is repeatedly %s", async (faultName) => {
  const server = newServer();
  for (const call of ["claim", "release", "extend", "complete", "lookup"] as const) {
    for (let n = faultsMin; n <= faultsMax; n++) {
      const id = `${faultName}-${call}-${n}`;
      const link = server.newLink();
      const fault = faults[faultName]!(link, n, call);
      const fence = await runSimulated(() => runLifecycle(link.client(), id));
      const record = server.lookup(consumer, id);
      expect([id, fault.hits]).toEqual([id, n]);
      expect(record).toMatchObject({ attempt: 2, fence, state: "COMPLETED" });
      expect(textOf(record.stored!)).toBe("x");
    }
  }
});

test.each(Object.keys(faults))("do runs its handler once when a claim, extension or completion is %s", async (faultName) => {
  const server = newServer();
  const ledger = new Ledger();
  for (const call of ["claim", "extend", "complete"] as const) {
    const id = `${faultName}-${call}`;
    const link = server.newLink();
    const fault = faults[faultName]!(link, tries - 1, call);
    // The handler takes longer than its lease, which heartbeats keep.
    const client = link.client({ tryTimeoutMs: second });
    const first = await runSimulated(() => deliverUntilAccepted(client, event(id), ledger.handler(40 * second)));
    expect([id, first.decision, fault.hits]).toEqual([id, "GRANTED", tries - 1]);
    const again = await runSimulated(() => server.client().do(event(id), ledger.handler(0)));
    if (again.decision !== "DUPLICATE") throw new Error(again.decision);
    expect(textOf(again.stored)).toBe(`of ${id}`);
    expect(ledger.fences(id)).toEqual([server.lookup(consumer, id).fence]);
  }
});

test("a claim with the same attempt ID recovers the outcome of a lost claim or completion response", async () => {
  const server = newServer();
  const client = server.client({ retry: { tries: 1 } });
  const attemptId = "6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e203";
  await runSimulated(async () => {
    server.loseReplies(1, "claim");
    await expect(client.claim(event("e"), { attemptId })).rejects.toMatchObject({ kind: "UNAVAILABLE", outcomeUnknown: true });
    expect(await client.claim(event("e"))).toMatchObject({ decision: "IN_PROGRESS" }); // it was granted
    const mine = await client.claim(event("e"), { attemptId });
    if (mine.decision !== "GRANTED") throw new Error(mine.decision);
    expect(mine.grant).toMatchObject({ attempt: 1, takeover: "NONE" });
    server.loseReplies(1, "complete");
    await expect(client.complete(mine.grant, { body: "x" })).rejects.toMatchObject({ kind: "UNAVAILABLE", outcomeUnknown: true });
    expect(await client.claim(event("e"), { attemptId })).toMatchObject({ decision: "DUPLICATE", ownAttempt: true });
    expect(await client.claim(event("e"))).toMatchObject({ decision: "DUPLICATE", ownAttempt: false });
    // A request that never arrives changes nothing.
    server.unavailable(1, "claim");
    await expect(client.claim(event("f"), { attemptId })).rejects.toMatchObject({ kind: "UNAVAILABLE" });
    expect(server.lookup(consumer, "f").state).toBe("ABSENT");
  });
});

// During a store outage, a FAIL_OPEN client runs handlers without grants. It reconciles those runs with the server afterwards.
test.each(Object.keys(faults))("each unprotected run is reported once when its reconciliation is %s", async (faultName) => {
  const server = newServer();
  server.consumer(consumer, { onUnavailable: "FAIL_OPEN" });
  const ledger = new Ledger();
  const reconciled: Reconciled[] = [];
  const client = server.client({ onReconciled: (r) => reconciled.push(r), tryTimeoutMs: second });
  await runSimulated(async () => {
    const outage = server.storeOutage();
    for (const id of ["a", "b"]) {
      expect(await client.do(event(id), ledger.handler(100))).toMatchObject({ decision: "UNPROTECTED" });
    }
    const fault = faults[faultName]!(server, 2, "reconcile");
    outage.end();
    await sleep(minute);
    expect(fault.hits).toBe(2);
    expect(client.unprotected()).toMatchObject({ open: 0, waiting: 0 });
    expect(reconciled.map((r) => r.eventId)).toEqual(["a", "b"]);
    for (const id of ["a", "b"]) {
      expect(await client.do(event(id), ledger.handler(0))).toMatchObject({ decision: "DUPLICATE", local: false });
      expect(ledger.fences(id)).toEqual([0n]); // one run, which had no fencing token
      expect(textOf(server.lookup(consumer, id).stored!)).toBe(`of ${id}`);
    }
    await client.close();
  });
});

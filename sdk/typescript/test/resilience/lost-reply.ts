/** Whatever befalls a call, the event's life is the one it would have been. */

import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Client, Granted, Reconciled } from "../../src/index.js";
import { textOf, WarifuError } from "../../src/index.js";
import type { Call, Fault, Link } from "../../src/testing.js";
import { soak } from "../soak.js";
import { consumer, deliver, event, hour, Ledger, minute, newServer, play, second } from "./play.js";

/** How often a client sends a call by default. */
const tries = 3;
/** How often a caller makes a call that nobody answers. */
const roundsMax = 20;

/** What befalls requests, so many in a row. */
const befalls: Readonly<Record<string, (link: Link, n: number, call: Call) => Fault>> = {
  lost: (link, n, call) => link.loseReplies(n, call),
  unheard: (link, n, call) => link.unavailable(n, call),
  late: (link, n, call) => link.slow(n, minute, call),
};

/** Makes a call until it is answered. */
async function until<T>(call: () => Promise<T>): Promise<T> {
  for (let n = 0; ; n++) {
    try {
      return await call();
    } catch (error) {
      if (!(error instanceof WarifuError) || error.kind !== "UNAVAILABLE" || n === roundsMax) throw error;
      await sleep(error.retryAfterMs);
    }
  }
}

/** One event's whole life by single calls, each until it is answered. It returns the last fence. */
async function life(client: Client, id: string): Promise<bigint> {
  const claim = async (attemptId: string): Promise<Granted["grant"]> => {
    const got = await until(() => client.claim(event(id), { attemptId, leaseMs: hour }));
    if (got.decision !== "GRANTED") throw new Error(`${id} is ${got.decision}`);
    return got.grant;
  };
  const first = await claim("6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e201");
  await until(() => client.release(first));
  const second = await claim("6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e202");
  expect(second).toMatchObject({ attempt: 2, takeover: "RELEASED" });
  expect(second.fence).toBeGreaterThan(first.fence);
  const held = await until(() => client.extend(second, { leaseMs: 2 * hour }));
  expect(held.leaseUntilMs).toBeGreaterThan(second.leaseUntilMs);
  await until(() => client.complete(held, { body: "x" }));
  expect(await until(() => client.lookup(consumer, id))).toMatchObject({ state: "COMPLETED" });
  return held.fence;
}

const ownTries = soak(tries, 1);
const callersToo = soak(tries, tries + 1);

test.each(Object.keys(befalls))("single calls, each %s as often as a client tries", async (what) => {
  const server = newServer();
  for (const call of ["claim", "release", "extend", "complete", "lookup"] as const) {
    for (let n = ownTries; n <= callersToo; n++) {
      const id = `${what}-${call}-${n}`;
      const link = server.newLink();
      const fault = befalls[what]!(link, n, call);
      const fence = await play(() => life(link.client(), id));
      const kept = server.lookup(consumer, id);
      expect([id, fault.hits]).toEqual([id, n]);
      expect(kept).toMatchObject({ attempt: 2, fence, state: "COMPLETED" });
      expect(textOf(kept.stored!)).toBe("x");
    }
  }
});

test.each(Object.keys(befalls))("do runs its handler once, whatever call of it is %s", async (what) => {
  const server = newServer();
  const ledger = new Ledger();
  for (const call of ["claim", "extend", "complete"] as const) {
    const id = `${what}-${call}`;
    const link = server.newLink();
    const fault = befalls[what]!(link, tries - 1, call);
    // The handler takes longer than its lease, which heartbeats keep.
    const client = link.client({ tryTimeoutMs: second });
    const first = await play(() => deliver(client, event(id), ledger.handler(40 * second)));
    expect([id, first.decision, fault.hits]).toEqual([id, "GRANTED", tries - 1]);
    const again = await play(() => server.client().do(event(id), ledger.handler(0)));
    if (again.decision !== "DUPLICATE") throw new Error(again.decision);
    expect(textOf(again.stored)).toBe(`of ${id}`);
    expect(ledger.fences(id)).toEqual([server.lookup(consumer, id).fence]);
  }
});

test("an attempt ID finds out what became of a claim and of a completion that nobody heard of", async () => {
  const server = newServer();
  const client = server.client({ retry: { tries: 1 } });
  const attemptId = "6fd3f6bb-0d1b-44ff-97ac-42b0bcd7e203";
  await play(async () => {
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
    // What nobody heard changed nothing, and says so.
    server.unavailable(1, "claim");
    await expect(client.claim(event("f"), { attemptId })).rejects.toMatchObject({ kind: "UNAVAILABLE" });
    expect(server.lookup(consumer, "f").state).toBe("ABSENT");
  });
});

test.each(Object.keys(befalls))("unprotected runs are told of once, their reconciliation being %s", async (what) => {
  const server = newServer();
  server.consumer(consumer, { onUnavailable: "FAIL_OPEN" });
  const ledger = new Ledger();
  const told: Reconciled[] = [];
  const client = server.client({ onReconciled: (r) => told.push(r), tryTimeoutMs: second });
  await play(async () => {
    const outage = server.storeOutage();
    for (const id of ["a", "b"]) {
      expect(await client.do(event(id), ledger.handler(100))).toMatchObject({ decision: "UNPROTECTED" });
    }
    const fault = befalls[what]!(server, 2, "reconcile");
    outage.end();
    await sleep(minute);
    expect(fault.hits).toBe(2);
    expect(client.unprotected()).toMatchObject({ open: 0, waiting: 0 });
    expect(told.map((r) => r.eventId)).toEqual(["a", "b"]);
    for (const id of ["a", "b"]) {
      expect(await client.do(event(id), ledger.handler(0))).toMatchObject({ decision: "DUPLICATE", local: false });
      expect(ledger.fences(id)).toEqual([0n]);
      expect(textOf(server.lookup(consumer, id).stored!)).toBe(`of ${id}`);
    }
    await client.close();
  });
});

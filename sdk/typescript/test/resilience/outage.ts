/**
 * Long outages of the store and of the server: every run is accounted for, and retries stay bounded. A consumer that fails open
 * runs its handlers unprotected, without a grant. The client reports those runs later, and gets a settlement for each.
 */

import type { Transport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Client, Grant, Reconciled, Settlement } from "../../src/index.js";
import { createClient, WarifuError } from "../../src/index.js";
import type { MemoryServer } from "../../src/testing.js";
import { soak } from "../soak.js";
import { minute, newServer, runSimulated, second } from "./simulation.js";

const [failOpenConsumer, failClosedConsumer] = ["open", "closed"];
/** The time before the outage, its duration, and the time that journals get to reconcile after it. */
const beforeOutageMs = 30 * second;
const downMs = 10 * minute;
const recoveryMs = minute;

interface Runs {
  protected: number;
  unprotected: number;
}

/** Counts deliveries, handler runs and their settlements. */
class Tally {
  readonly runs = new Map<string, Runs>();
  readonly settled = new Map<string, Partial<Record<Settlement, number>>>();
  readonly deliveries = { all: 0, protected: 0, unprotected: 0, replayed: 0, refused: 0 };
  /** Decisions and errors that the test does not expect. */
  readonly unexpected: unknown[] = [];

  readonly handle = async (grant: Grant): Promise<{ body: string }> => {
    await sleep(100);
    const key = `${grant.consumer}/${grant.eventId}`;
    const runs = this.runs.get(key) ?? { protected: 0, unprotected: 0 };
    runs[grant.unprotected ? "unprotected" : "protected"]++;
    this.runs.set(key, runs);
    return { body: "done" };
  };

  readonly onReconciled = (r: Reconciled): void => {
    const key = `${r.consumer}/${r.eventId}`;
    const settled = this.settled.get(key) ?? {};
    settled[r.settlement] = (settled[r.settlement] ?? 0) + 1;
    this.settled.set(key, settled);
  };

  /** Delivers once and counts the outcome. It returns whether the event was accepted. */
  async deliver(client: Client, consumer: string, id: string): Promise<boolean> {
    this.deliveries.all++;
    const digests = [{ scheme: "raw/v1", value: new TextEncoder().encode(id) }];
    try {
      const result = await client.do({ consumer, id, digests }, this.handle);
      if (result.decision === "GRANTED") this.deliveries.protected++;
      else if (result.decision === "UNPROTECTED") this.deliveries.unprotected++;
      else if (result.decision === "DUPLICATE") this.deliveries.replayed++;
      else if (result.decision === "IN_PROGRESS") this.deliveries.refused++;
      else this.unexpected.push(result);
      return result.accepted;
    } catch (error) {
      if (error instanceof WarifuError && error.kind === "UNAVAILABLE" && !error.applied) this.deliveries.refused++;
      else this.unexpected.push(error);
      return false;
    }
  }
}

/**
 * Produces events for both consumers until `untilMs`, and returns how many there were per consumer.
 * Each event is delivered until it is accepted, three times: twice to one worker, and then to the other.
 */
async function produce(tally: Tally, workers: readonly [Client, Client], untilMs: number): Promise<number> {
  const everyMs = soak(40, 1) * second;
  const redeliveryMs = soak(45, 20) * second;
  const brokers: Promise<void>[] = [];
  let n = 0;
  const broker = async (consumer: string, id: string, first: Client, other: Client): Promise<void> => {
    for (const client of [first, first, other]) {
      while (!(await tally.deliver(client, consumer, id))) await sleep(redeliveryMs);
      await sleep(redeliveryMs);
    }
  };
  for (; performance.now() < untilMs; await sleep(everyMs)) {
    n++;
    const [first, other] = n % 2 === 0 ? workers : [workers[1], workers[0]];
    for (const consumer of [failOpenConsumer, failClosedConsumer]) brokers.push(broker(consumer, `e-${n}`, first, other));
  }
  await Promise.all(brokers);
  return n;
}

function expectAllRunsAccountedFor(
  server: MemoryServer, { runs, settled, deliveries, unexpected }: Tally, events: number,
): void {
  expect(unexpected).toEqual([]);
  const sum = { protected: 0, unprotected: 0, twice: 0 };
  for (let n = 1; n <= events; n++) {
    const key = `${failOpenConsumer}/e-${n}`;
    expect([key, runs.get(`${failClosedConsumer}/e-${n}`)]).toEqual([key, { protected: 1, unprotected: 0 }]);
    const ran = runs.get(key) ?? { protected: 0, unprotected: 0 };
    const { RECORDED = 0, COMPLETED = 0, RAN_TWICE = 0, ...others } = settled.get(key) ?? {};
    const all = ran.protected + ran.unprotected;
    // A fail-open event ran once or twice, and at most once with a grant.
    expect([key, all >= 1, all <= 2, ran.protected <= 1]).toEqual([key, true, true, true]);
    // Every unprotected run is settled, and a second run is reported as RAN_TWICE.
    expect([key, RECORDED + COMPLETED + RAN_TWICE, RAN_TWICE, others]).toEqual([key, ran.unprotected, all - 1, {}]);
    for (const consumer of [failOpenConsumer, failClosedConsumer]) expect(
      server.lookup(consumer, `e-${n}`).state,
    ).toBe("COMPLETED");
    sum.protected += ran.protected + 1; // plus the fail-closed consumer's run
    sum.unprotected += ran.unprotected;
    sum.twice += RAN_TWICE;
  }
  expect([...settled.keys()].filter((key) => key.startsWith(failClosedConsumer))).toEqual([]);
  expect([deliveries.protected, deliveries.unprotected]).toEqual([sum.protected, sum.unprotected]);
  expect(deliveries.all).toBe(deliveries.protected + deliveries.unprotected + deliveries.replayed + deliveries.refused);
  // Each case must have occurred, or the checks above prove nothing.
  for (const count of [sum.unprotected, sum.twice, deliveries.replayed, deliveries.refused]) expect(count).toBeGreaterThan(0);
}

// Two workers serve one consumer that fails open and one that fails closed. The fail-closed consumer runs each event exactly
// once. The fail-open one keeps running: a worker does not repeat its own events, but may repeat the other worker's, and
// reconciliation reports each such run.
test("after a ten-minute outage, every event is complete and every duplicate run is reported", async () => {
  const server = newServer();
  server.consumer(failOpenConsumer, { onUnavailable: "FAIL_OPEN" });
  server.consumer(failClosedConsumer, {});
  const tally = new Tally();
  const workers = [
    server.client({ onReconciled: tally.onReconciled }), server.client({ onReconciled: tally.onReconciled }),
  ] as const;
  const events = await runSimulated(async () => {
    const producing = produce(tally, workers, performance.now() + beforeOutageMs + downMs + recoveryMs);
    await sleep(beforeOutageMs + 500); // handlers take 100 ms of each second
    // The store is down for the first half of the outage, and the whole server for the second.
    const outage = server.storeOutage();
    await sleep(downMs / 2);
    outage.end();
    const unreachable = server.unavailable(0);
    const secondStoreOutage = server.storeOutage(); // long polls that are already waiting must fail too
    await sleep(downMs / 2);
    unreachable.end();
    secondStoreOutage.end();
    expect([outage.hits > 0, unreachable.hits > 0]).toEqual([true, true]);
    await sleep(recoveryMs);
    for (const worker of workers) expect(worker.unprotected()).toMatchObject({ open: 0, waiting: 0, refused: 0, broken: false });
    const n = await producing;
    await Promise.all(workers.map((worker) => worker.close()));
    return n;
  });
  expectAllRunsAccountedFor(server, tally, events);
});

/** A server's transport that counts claims and completions, by call. */
function counting(inner: Transport): { readonly transport: Transport; readonly sent: Record<string, number> } {
  const sent = { BatchClaim: 0, BatchComplete: 0 };
  const transport: Transport = {
    ...inner,
    unary: (method, signal, timeoutMs, header, input, values) => {
      const { items } = input as { readonly items?: readonly unknown[] }; // batches have them
      if (method.name === "BatchClaim" || method.name === "BatchComplete") sent[method.name] += items?.length ?? 0;
      return inner.unary(method, signal, timeoutMs, header, input, values);
    },
  };
  return { transport, sent };
}

const rate = 8; // per second
const outageMs = 30 * second;

// The circuit breaker keeps most claims from the server. The one-second handlers that are in flight when the outage starts
// complete after it.
test.each(["hangs", "is down"])(
  "a server that %s for 30 s gets at most a third of the claims, and in-flight work completes",
  async (failure) => {
    const server = newServer();
    const { transport, sent } = counting(server.transport);
    const client = createClient({ apiKey: server.apiKey, transport });
    const effects = new Map<string, number>();
    const failed: unknown[] = [];
    let calls = 0;
    const work = async (ms: number): Promise<Promise<void>[]> => {
      const all: Promise<void>[] = [];
      for (let n = 0; n < (ms / second) * rate; n++) {
        await sleep(second / rate);
        const id = `${performance.now()}`;
        calls++;
        const handler = async (): Promise<void> => {
          effects.set(id, (effects.get(id) ?? 0) + 1);
          await sleep(second);
        };
        const done = client.do({ consumer: "stock", id }, handler, { leaseMs: minute });
        all.push(done.then(() => undefined, (e: unknown) => void failed.push(e)));
      }
      return all;
    };
    await runSimulated(async () => {
      const before = await work(5 * second);
      expect(failed).toEqual([]);
      calls = 0;
      sent["BatchClaim"] = 0;
      const outage = failure === "hangs" ? server.slow(0, 60 * minute) : server.unavailable(0);
      const during = await work(outageMs);
      expect(sent["BatchClaim"]).toBeGreaterThan(0);
      expect(sent["BatchClaim"]).toBeLessThanOrEqual(calls / 3);
      outage.end();
      await Promise.all([...before, ...during]);
      const refused = failed.filter((e) => e instanceof WarifuError && e.kind === "UNAVAILABLE" && !e.applied);
      expect(failed, "in-flight work completes").toEqual(refused);
      failed.length = 0;
      await Promise.all(await work(5 * second));
      expect(failed).toEqual([]);
      expect([...effects.values()].filter((n) => n !== 1)).toEqual([]);
      await client.close();
    });
  },
);

// Completions bypass the circuit breaker, so only the retry budget limits them. It allows a tenth more requests, plus ten resends
// for a client with little traffic.
test.each(["hangs", "is down"])("a server that %s for 30 s is sent each completion 1.2 times at most", async (failure) => {
  const server = newServer();
  const { transport, sent } = counting(server.transport);
  const client = createClient({ apiKey: server.apiKey, transport });
  const calls = (outageMs / second) * rate;
  await runSimulated(async () => {
    const ids = Array.from({ length: calls }, (_, n) => `e-${n}`);
    const claimed = await Promise.all(ids.map((id) => client.claim({ consumer: "stock", id }, { leaseMs: 60 * minute })));
    await sleep(minute); // the retry budget that these claims earned expires
    const outage = failure === "hangs" ? server.slow(0, 60 * minute) : server.unavailable(0);
    const completed: Promise<string>[] = [];
    for (const claim of claimed) {
      if (claim.decision !== "GRANTED") throw new Error(claim.decision);
      await sleep(second / rate);
      completed.push(client.complete(claim.grant).then(() => "completed", (e: unknown) => (e instanceof WarifuError ? e.kind : String(e))));
    }
    expect(new Set(await Promise.all(completed))).toEqual(new Set(["UNAVAILABLE"]));
    expect(sent["BatchComplete"]).toBeGreaterThan(calls);
    expect(sent["BatchComplete"]).toBeLessThanOrEqual(1.2 * calls);
    outage.end();
    const grants = claimed.flatMap((claim) => (claim.decision === "GRANTED" ? [claim.grant] : []));
    await Promise.all(grants.map((grant) => client.complete(grant))); // it is safe to send them again
    await client.close();
  });
});

/** Ten minutes without a store, and without a server, and what is left afterwards. */

import type { Transport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Client, Grant, Reconciled, Settlement } from "../../src/index.js";
import { createClient, WarifuError } from "../../src/index.js";
import type { MemoryServer } from "../../src/testing.js";
import { soak } from "../soak.js";
import { minute, newServer, play, second } from "./play.js";

const [open, closed] = ["open", "closed"];
/** Before the outage, and how long the journals may take after it. */
const calmMs = 30 * second;
const downMs = 10 * minute;
const settledMs = minute;

interface Runs {
  protected: number;
  unprotected: number;
}

/** Count every delivery and every run, and what they were said to be. */
class Books {
  readonly runs = new Map<string, Runs>();
  readonly settled = new Map<string, Partial<Record<Settlement, number>>>();
  readonly deliveries = { all: 0, protected: 0, unprotected: 0, replayed: 0, refused: 0 };
  /** Who was not sure, and what was wrong. */
  readonly wrong: unknown[] = [];

  readonly handle = async (grant: Grant): Promise<{ body: string }> => {
    await sleep(100);
    const key = `${grant.consumer}/${grant.eventId}`;
    const runs = this.runs.get(key) ?? { protected: 0, unprotected: 0 };
    runs[grant.unprotected ? "unprotected" : "protected"]++;
    this.runs.set(key, runs);
    return { body: "done" };
  };

  readonly told = (r: Reconciled): void => {
    const key = `${r.consumer}/${r.eventId}`;
    const settled = this.settled.get(key) ?? {};
    settled[r.settlement] = (settled[r.settlement] ?? 0) + 1;
    this.settled.set(key, settled);
  };

  /** Delivers once and notes how it ended; true when it need not come again. */
  async deliver(client: Client, consumer: string, id: string): Promise<boolean> {
    this.deliveries.all++;
    const digests = [{ scheme: "raw/v1", value: new TextEncoder().encode(id) }];
    try {
      const result = await client.do({ consumer, id, digests }, this.handle);
      if (result.decision === "GRANTED") this.deliveries.protected++;
      else if (result.decision === "UNPROTECTED") this.deliveries.unprotected++;
      else if (result.decision === "DUPLICATE") this.deliveries.replayed++;
      else if (result.decision === "IN_PROGRESS") this.deliveries.refused++;
      else this.wrong.push(result);
      return result.accepted;
    } catch (error) {
      if (error instanceof WarifuError && error.kind === "UNAVAILABLE" && !error.applied) this.deliveries.refused++;
      else this.wrong.push(error);
      return false;
    }
  }
}

/**
 * Has brokers deliver events of both consumers until the time is over: each to one worker
 * until it is accepted, and then again to it, and to the other. It returns how many there were.
 */
async function produce(books: Books, workers: readonly [Client, Client], untilMs: number): Promise<number> {
  const everyMs = soak(40, 1) * second;
  const redeliveryMs = soak(45, 20) * second;
  const brokers: Promise<void>[] = [];
  let n = 0;
  const broker = async (consumer: string, id: string, first: Client, other: Client): Promise<void> => {
    for (const client of [first, first, other]) {
      while (!(await books.deliver(client, consumer, id))) await sleep(redeliveryMs);
      await sleep(redeliveryMs);
    }
  };
  for (; performance.now() < untilMs; await sleep(everyMs)) {
    n++;
    const [first, other] = n % 2 === 0 ? workers : [workers[1], workers[0]];
    for (const consumer of [open, closed]) brokers.push(broker(consumer, `e-${n}`, first, other));
  }
  await Promise.all(brokers);
  return n;
}

/** Demands that nothing is unaccounted for. */
function balance(server: MemoryServer, { runs, settled, deliveries, wrong }: Books, events: number): void {
  expect(wrong).toEqual([]);
  const sum = { protected: 0, unprotected: 0, twice: 0 };
  for (let n = 1; n <= events; n++) {
    const key = `${open}/e-${n}`;
    expect([key, runs.get(`${closed}/e-${n}`)]).toEqual([key, { protected: 1, unprotected: 0 }]);
    const ran = runs.get(key) ?? { protected: 0, unprotected: 0 };
    const { RECORDED = 0, COMPLETED = 0, RAN_TWICE = 0, ...others } = settled.get(key) ?? {};
    const all = ran.protected + ran.unprotected;
    expect([key, all >= 1, all <= 2, ran.protected <= 1]).toEqual([key, true, true, true]);
    expect([key, RECORDED + COMPLETED + RAN_TWICE, RAN_TWICE, others]).toEqual([key, ran.unprotected, all - 1, {}]);
    for (const consumer of [open, closed]) expect(server.lookup(consumer, `e-${n}`).state).toBe("COMPLETED");
    sum.protected += ran.protected + 1;
    sum.unprotected += ran.unprotected;
    sum.twice += RAN_TWICE;
  }
  expect([...settled.keys()].filter((key) => key.startsWith(closed))).toEqual([]);
  expect([deliveries.protected, deliveries.unprotected]).toEqual([sum.protected, sum.unprotected]);
  expect(deliveries.all).toBe(deliveries.protected + deliveries.unprotected + deliveries.replayed + deliveries.refused);
  // What was not shown was not tested.
  for (const shown of [sum.unprotected, sum.twice, deliveries.replayed, deliveries.refused]) expect(shown).toBeGreaterThan(0);
}

// A consumer that fails open is beside one that fails closed, each with two workers. The
// closed one runs nothing it should not and loses nothing. The open one goes on: what a worker
// has seen itself does not run again, what the other has may, and each such run is found out.
test("ten minutes of outage, and nothing is unaccounted for", async () => {
  const server = newServer();
  server.consumer(open, { onUnavailable: "FAIL_OPEN" });
  server.consumer(closed, {});
  const books = new Books();
  const workers = [server.client({ onReconciled: books.told }), server.client({ onReconciled: books.told })] as const;
  const events = await play(async () => {
    const producing = produce(books, workers, performance.now() + calmMs + downMs + settledMs);
    await sleep(calmMs + 500); // handlers take 100 ms of each second
    const away = server.storeOutage();
    await sleep(downMs / 2);
    away.end();
    const unreachable = server.unavailable(0);
    const behind = server.storeOutage(); // nor is it there for who waits for it
    await sleep(downMs / 2);
    unreachable.end();
    behind.end();
    expect([away.hits > 0, unreachable.hits > 0]).toEqual([true, true]);
    await sleep(settledMs);
    for (const worker of workers) expect(worker.unprotected()).toMatchObject({ open: 0, waiting: 0, refused: 0, broken: false });
    const n = await producing;
    await Promise.all(workers.map((worker) => worker.close()));
    return n;
  });
  balance(server, books, events);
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

// A tenth more is what the budget allows, and it comes on top of ten resends for a client that
// has done little. Work of a second is under way when it begins, and completes after it.
test.each(["hangs", "is not there"])("a server that %s for 30 s is sent few of the claims, and what is under way completes", async (how) => {
  const server = newServer();
  const { transport, sent } = counting(server.transport);
  const client = createClient({ apiKey: server.apiKey, transport });
  const effects = new Map<string, number>();
  const failed: unknown[] = [];
  let asked = 0;
  const work = async (ms: number): Promise<Promise<void>[]> => {
    const all: Promise<void>[] = [];
    for (let n = 0; n < (ms / second) * rate; n++) {
      await sleep(second / rate);
      const id = `${performance.now()}`;
      asked++;
      const handler = async (): Promise<void> => {
        effects.set(id, (effects.get(id) ?? 0) + 1);
        await sleep(second);
      };
      const done = client.do({ consumer: "stock", id }, handler, { leaseMs: minute });
      all.push(done.then(() => undefined, (e: unknown) => void failed.push(e)));
    }
    return all;
  };
  await play(async () => {
    const before = await work(5 * second);
    expect(failed).toEqual([]);
    asked = 0;
    sent["BatchClaim"] = 0;
    const away = how === "hangs" ? server.slow(0, 60 * minute) : server.unavailable(0);
    const during = await work(outageMs);
    expect(sent["BatchClaim"]).toBeGreaterThan(0);
    expect(sent["BatchClaim"]).toBeLessThanOrEqual(asked / 3);
    away.end();
    await Promise.all([...before, ...during]);
    const refused = failed.filter((e) => e instanceof WarifuError && e.kind === "UNAVAILABLE" && !e.applied);
    expect(failed, "what was under way completes").toEqual(refused);
    failed.length = 0;
    await Promise.all(await work(5 * second));
    expect(failed).toEqual([]);
    expect([...effects.values()].filter((n) => n !== 1)).toEqual([]);
    await client.close();
  });
});

// Completions are asked whatever was found out before, so that the budget shows alone.
test.each(["hangs", "is not there"])("a server that %s for 30 s is sent each completion 1.2 times at most", async (how) => {
  const server = newServer();
  const { transport, sent } = counting(server.transport);
  const client = createClient({ apiKey: server.apiKey, transport });
  const calls = (outageMs / second) * rate;
  await play(async () => {
    const ids = Array.from({ length: calls }, (_, n) => `e-${n}`);
    const claimed = await Promise.all(ids.map((id) => client.claim({ consumer: "stock", id }, { leaseMs: 60 * minute })));
    await sleep(minute); // what these have earned is forgotten
    const away = how === "hangs" ? server.slow(0, 60 * minute) : server.unavailable(0);
    const completed: Promise<string>[] = [];
    for (const claim of claimed) {
      if (claim.decision !== "GRANTED") throw new Error(claim.decision);
      await sleep(second / rate);
      completed.push(client.complete(claim.grant).then(() => "completed", (e: unknown) => (e instanceof WarifuError ? e.kind : String(e))));
    }
    expect(new Set(await Promise.all(completed))).toEqual(new Set(["UNAVAILABLE"]));
    expect(sent["BatchComplete"]).toBeGreaterThan(calls);
    expect(sent["BatchComplete"]).toBeLessThanOrEqual(1.2 * calls);
    away.end();
    const grants = claimed.flatMap((claim) => (claim.decision === "GRANTED" ? [claim.grant] : []));
    await Promise.all(grants.map((grant) => client.complete(grant))); // it is safe to send them again
    await client.close();
  });
});

/**
 * One client at module scope on workerd (Cloudflare Workers), against a real server. Requests share the client, but workerd
 * cancels a request's I/O when that request ends.
 */

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { beforeAll, describe, expect, test, vi } from "vitest";
import { type Client, createClient } from "../../src/client.js";
import { eventId } from "../../src/fetch.js";
import type { ConsumerPolicy } from "../../src/testing.js";
import { mustBeBuilt } from "../built.js";
import type { Fixture } from "../install.js";
import { realServer } from "../testing/subject.js";
import { waitUntil } from "../time.js";
import { installWorkerd, type Settings, startWorker } from "./workerd.js";

vi.setConfig({ maxConcurrency: 12 }); // the tests mostly wait

let workerd: Fixture;
let real: Awaited<ReturnType<typeof realServer>>;
let client: Client;
const workers: (() => Promise<void>)[] = [];

beforeAll(async () => {
  mustBeBuilt();
  [workerd, real] = await Promise.all([installWorkerd(), realServer()]);
  client = createClient({ url: real.server.url, apiKey: real.server.apiKey });
  return async () => {
    await Promise.all([client.close(), ...workers.map((stop) => stop())]);
    await Promise.all([real.server.stop(), workerd.remove()]);
  };
});

/**
 * Starts a worker with a new consumer. `post(route, key)` sends it a request, with the key "k" by default. Each handler adds its
 * key to `backend.effects` and then awaits `backend.during`. `backend.down` fails every call to Warifu. A request with
 * `{ end: true }` adds an entry to `backend.endings`, through which the test can kill it.
 */
async function start(settings: Partial<Settings> = {}, policy?: ConsumerPolicy) {
  const consumer = `c-${randomUUID()}`;
  if (policy) await real.subject().declare(consumer, policy);
  const worker = await startWorker(workerd, { url: real.server.url, apiKey: real.server.apiKey, consumer, ...settings });
  const recorded = async (id: string): Promise<boolean> => (await client.lookup(consumer, id)).state === "COMPLETED";
  workers.push(worker.stop);
  return { ...worker, consumer, recorded };
}

const keys = (n: number): string[] => Array.from({ length: n }, (_, i) => `k${i}`).sort();
const pollMs = 200;

// Before 2024-10-14, a promise that another request resolves continues in that request.
const [current, old] = ["2026-06-01", "2024-01-01"];

// On a busy machine, the server's adaptive limit can fall to 7 concurrent claims, and it sheds the rest. These tests
// stay below that limit and run one at a time. Their requests still overlap in the worker.
const callsInFlightMax = 6;

test.each([["fetch", current], ["hono", current], ["webhook", current], ["do", current], ["jwt", current], ["jwt", old]])(
  "60 concurrent requests to %s have 60 recorded effects (compatibility date %s)",
  async (route, compatibilityDate) => {
    const worker = await start({ compatibilityDate, callsInFlightMax });
    const replies = await Promise.all(keys(60).map((key) => worker.post(route, key)));
    expect(replies.filter(({ status }) => status !== 200)).toEqual([]);
    for (const reply of replies) expect(await worker.recorded(reply.eventId)).toBe(true);
    expect(worker.backend.effects.sort()).toEqual(keys(60));
  },
);

test("a burst of 600 requests has 600 recorded effects, if clients retry those that the server sheds", async () => {
  const worker = await start();
  const send = async (key: string): Promise<string> => {
    let reply = await worker.post("fetch", key);
    while (reply.status === 503 || reply.status === 409) reply = await sleep(1000).then(() => worker.post("fetch", key));
    expect(reply.text).toBe("done");
    return reply.eventId;
  };
  for (const id of await Promise.all(keys(600).map(send))) expect(await worker.recorded(id)).toBe(true);
  expect(worker.backend.effects.sort()).toEqual(keys(600));
});

describe.concurrent("when requests overlap", () => {
  test.each([current, old])("retries wait for a handler that outlasts its first lease (%s)", async (compatibilityDate) => {
    const worker = await start({ compatibilityDate, leaseMs: 4000, waitMs: 30_000 });
    worker.backend.during = () => sleep(4500);
    const first = worker.post("fetch");
    await waitUntil(() => worker.backend.effects.length > 0);
    const replies = await Promise.all([first, ...keys(10).map(() => worker.post("fetch"))]);
    expect(replies.map(({ text }) => text)).toEqual(Array(11).fill("done"));
    expect(worker.backend.effects).toEqual(["k"]);
  });
});

describe.concurrent("when a request ends", () => {
  test.each(["fetch", "stream"])("the response of %s is stored after its client has left", async (route) => {
    const worker = await start();
    const controller = new AbortController();
    worker.backend.during = () => {
      controller.abort();
      return sleep(300);
    };
    await expect(worker.post(route, "k", { signal: controller.signal })).rejects.toThrow();
    await waitUntil(async () => worker.recorded(await eventId("ann", "POST", `/${route}`, "k")), pollMs);
    // The isolate responds 409 until its completion is confirmed. The timeout is far below the lease.
    await vi.waitFor(async () => {
      expect((await worker.post(route)).text).toBe("done");
    }, 5000);
    expect(worker.backend.effects).toEqual(["k"]);
  });

  test.each([false, true])("a handler that is killed does not block retries (unprotected: %s)", async (unprotected) => {
    const worker = await start({ leaseMs: 3000 }, { onUnavailable: "FAIL_OPEN" });
    await worker.post("policy"); // loads the policy before the outage
    worker.backend.down = unprotected;
    worker.backend.during = () => new Promise(() => undefined);
    const killed = worker.post("fetch", "k", { end: true }).catch(() => undefined);
    await waitUntil(() => worker.backend.effects.length > 0 && worker.backend.endings.length > 0);
    worker.backend.endings[0]!.end();
    await killed;
    Object.assign(worker.backend, { down: false, during: () => undefined });
    await waitUntil(async () => (await worker.post("fetch")).status === 200, pollMs);
    expect(worker.backend.effects).toEqual(["k", "k"]);
  });

  test("the policy is still refreshed", async () => {
    const worker = await start();
    const replies = await Promise.all(keys(10).map(() => worker.post("policy")));
    expect(replies.map(({ text }) => text)).toEqual(Array(10).fill("FAIL_CLOSED"));
    await real.subject().declare(worker.consumer, { onUnavailable: "FAIL_OPEN" });
    await waitUntil(async () => {
      await worker.post("skipMinute"); // advances the worker's clock
      return (await worker.post("policy")).text === "FAIL_OPEN";
    }, pollMs);
  });
});

describe.concurrent("during an outage", () => {
  test("requests fail closed, and work again afterwards", async () => {
    const worker = await start();
    worker.backend.down = true;
    for (let round = 0; round < 3; round++) {
      await sleep(round * 400); // long enough to open the circuit breaker
      const replies = await Promise.all(keys(20).map((key) => worker.post("fetch", key)));
      expect(replies.map(({ status }) => status)).toEqual(Array(20).fill(503));
    }
    worker.backend.down = false;
    await Promise.all(keys(20).map((key) => waitUntil(async () => (await worker.post("fetch", key)).status === 200, pollMs)));
    expect(worker.backend.effects.sort()).toEqual(keys(20));
  });

  test.each([false, true])("a completion is resent after its response (request ended: %s)", async (end) => {
    const worker = await start({ leaseMs: 3000 });
    worker.backend.during = () => (worker.backend.down = true);
    const reply = await worker.post("fetch", "k", { end });
    expect(reply.status).toBe(503);
    for (const ending of worker.backend.endings) ending.end();
    await sleep(300);
    worker.backend.down = false;
    await waitUntil(async () => {
      if (end) await worker.post("policy"); // any later call resumes the work
      return worker.recorded(reply.eventId);
    }, pollMs);
    expect(worker.backend.effects).toEqual(["k"]);
  });

  test("a completion is resent if its request is killed while it retries", async () => {
    const worker = await start({ leaseMs: 60_000 });
    worker.backend.during = () => (worker.backend.down = true);
    const killed = worker.post("do", "k", { end: true }).catch(() => undefined);
    await waitUntil(() => worker.backend.failedCompletions > 0 && worker.backend.endings.length > 0);
    worker.backend.endings[0]!.end();
    await killed;
    worker.backend.down = false;
    await waitUntil(() => worker.post("policy").then(() => worker.recorded("k")), pollMs);
    expect(worker.backend.effects).toEqual(["k"]);
  });

  // An unprotected run has no grant, because the consumer fails open. The client reports it to the server after the outage.
  test.each([false, true])("unprotected runs are reconciled (requests ended: %s)", async (end) => {
    const worker = await start({}, { onUnavailable: "FAIL_OPEN" });
    await worker.post("policy");
    worker.backend.down = true;
    const replies = await Promise.all(keys(20).map((key) => worker.post("do", key, { end })));
    expect(replies.map(({ text }) => text)).toEqual(Array(20).fill("UNPROTECTED"));
    await waitUntil(() => !end || worker.backend.endings.length === 20);
    for (const ending of worker.backend.endings) ending.end();
    await sleep(300);
    worker.backend.down = false;
    await waitUntil(async () => {
      if (end) await worker.post("policy");
      for (const key of keys(20)) if (!(await worker.recorded(key))) return false;
      return true;
    }, pollMs);
    expect(worker.backend.effects.sort()).toEqual(keys(20));
  });
});

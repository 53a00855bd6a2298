/** One client at module scope on workerd, against a real server. */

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
    const w = await start({ compatibilityDate, callsInFlightMax });
    const replies = await Promise.all(keys(60).map((key) => w.post(route, key)));
    expect(replies.filter(({ status }) => status !== 200)).toEqual([]);
    for (const reply of replies) expect(await w.recorded(reply.eventId)).toBe(true);
    expect(w.site.effects.sort()).toEqual(keys(60));
  },
);

test("a burst of 600 requests has 600 recorded effects, if clients retry those that the server sheds", async () => {
  const w = await start();
  const send = async (key: string): Promise<string> => {
    let reply = await w.post("fetch", key);
    while (reply.status === 503 || reply.status === 409) reply = await sleep(1000).then(() => w.post("fetch", key));
    expect(reply.text).toBe("done");
    return reply.eventId;
  };
  for (const id of await Promise.all(keys(600).map(send))) expect(await w.recorded(id)).toBe(true);
  expect(w.site.effects.sort()).toEqual(keys(600));
});

describe.concurrent("when requests overlap", () => {
  test.each([current, old])("retries wait for a handler that outlasts its first lease (%s)", async (compatibilityDate) => {
    const w = await start({ compatibilityDate, leaseMs: 4000, waitMs: 30_000 });
    w.site.during = () => sleep(4500);
    const first = w.post("fetch");
    await waitUntil(() => w.site.effects.length > 0);
    const replies = await Promise.all([first, ...keys(10).map(() => w.post("fetch"))]);
    expect(replies.map(({ text }) => text)).toEqual(Array(11).fill("done"));
    expect(w.site.effects).toEqual(["k"]);
  });
});

describe.concurrent("when a request ends", () => {
  test.each(["fetch", "stream"])("the response of %s is stored after its client has left", async (route) => {
    const w = await start();
    const leave = new AbortController();
    w.site.during = () => {
      leave.abort();
      return sleep(300);
    };
    await expect(w.post(route, "k", { signal: leave.signal })).rejects.toThrow();
    await waitUntil(async () => w.recorded(await eventId("ann", "POST", `/${route}`, "k")), pollMs);
    // The isolate answers 409 until it has the reply to its completion. The limit is far below the lease.
    await vi.waitFor(async () => {
      expect((await w.post(route)).text).toBe("done");
    }, 5000);
    expect(w.site.effects).toEqual(["k"]);
  });

  test.each([false, true])("a handler that is killed does not block retries (unprotected: %s)", async (unprotected) => {
    const w = await start({ leaseMs: 3000 }, { onUnavailable: "FAIL_OPEN" });
    await w.post("policy");
    w.site.down = unprotected;
    w.site.during = () => new Promise(() => undefined);
    const killed = w.post("fetch", "k", { end: true }).catch(() => undefined);
    await waitUntil(() => w.site.effects.length > 0 && w.site.endings.length > 0);
    w.site.endings[0]!.end();
    await killed;
    Object.assign(w.site, { down: false, during: () => undefined });
    await waitUntil(async () => (await w.post("fetch")).status === 200, pollMs);
    expect(w.site.effects).toEqual(["k", "k"]);
  });

  test("the policy is still refreshed", async () => {
    const w = await start();
    const replies = await Promise.all(keys(10).map(() => w.post("policy")));
    expect(replies.map(({ text }) => text)).toEqual(Array(10).fill("FAIL_CLOSED"));
    await real.subject().declare(w.consumer, { onUnavailable: "FAIL_OPEN" });
    await waitUntil(async () => {
      await w.post("skipMinute");
      return (await w.post("policy")).text === "FAIL_OPEN";
    }, pollMs);
  });
});

describe.concurrent("during an outage", () => {
  test("requests fail closed, and work again afterwards", async () => {
    const w = await start();
    w.site.down = true;
    for (let round = 0; round < 3; round++) {
      await sleep(round * 400); // long enough to open the circuit breaker
      const replies = await Promise.all(keys(20).map((key) => w.post("fetch", key)));
      expect(replies.map(({ status }) => status)).toEqual(Array(20).fill(503));
    }
    w.site.down = false;
    await Promise.all(keys(20).map((key) => waitUntil(async () => (await w.post("fetch", key)).status === 200, pollMs)));
    expect(w.site.effects.sort()).toEqual(keys(20));
  });

  test.each([false, true])("a completion is resent after its response (request ended: %s)", async (end) => {
    const w = await start({ leaseMs: 3000 });
    w.site.during = () => (w.site.down = true);
    const reply = await w.post("fetch", "k", { end });
    expect(reply.status).toBe(503);
    for (const ending of w.site.endings) ending.end();
    await sleep(300);
    w.site.down = false;
    await waitUntil(async () => {
      if (end) await w.post("policy"); // any later call resumes the work
      return w.recorded(reply.eventId);
    }, pollMs);
    expect(w.site.effects).toEqual(["k"]);
  });

  test("a completion is resent if its request is killed while it retries", async () => {
    const w = await start({ leaseMs: 60_000 });
    w.site.during = () => (w.site.down = true);
    const killed = w.post("do", "k", { end: true }).catch(() => undefined);
    await waitUntil(() => w.site.failedCompletions > 0 && w.site.endings.length > 0);
    w.site.endings[0]!.end();
    await killed;
    w.site.down = false;
    await waitUntil(() => w.post("policy").then(() => w.recorded("k")), pollMs);
    expect(w.site.effects).toEqual(["k"]);
  });

  test.each([false, true])("unprotected runs are reconciled (requests ended: %s)", async (end) => {
    const w = await start({}, { onUnavailable: "FAIL_OPEN" });
    await w.post("policy");
    w.site.down = true;
    const replies = await Promise.all(keys(20).map((key) => w.post("do", key, { end })));
    expect(replies.map(({ text }) => text)).toEqual(Array(20).fill("UNPROTECTED"));
    await waitUntil(() => !end || w.site.endings.length === 20);
    for (const ending of w.site.endings) ending.end();
    await sleep(300);
    w.site.down = false;
    await waitUntil(async () => {
      if (end) await w.post("policy");
      for (const key of keys(20)) if (!(await w.recorded(key))) return false;
      return true;
    }, pollMs);
    expect(w.site.effects.sort()).toEqual(keys(20));
  });
});

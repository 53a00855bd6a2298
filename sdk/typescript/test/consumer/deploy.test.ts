import { hash } from "node:crypto";
import { readFileSync } from "node:fs";
import { beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { ConfigError, permanent, withService } from "../../src/consumer.js";
import { decodeCompletion, encodeCompletion } from "../../src/consumer/carried-completion.js";
import type { Completion } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, failingHandler, FakeBroker, numberedIds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

type Env = ReturnType<typeof setupConsumer>;
const text = (bytes: unknown) => Buffer.from(bytes as Uint8Array).toString();

async function resolveSoon<T>(call: Promise<T>) {
  await advanceSeconds(0.1);
  return call;
}

// A worker that stops during an outage parks each unrecorded completion in a message header, for the next worker to record.
test("carried completions match the vectors", () => {
  const file = new URL("../../../vectors/consumer/completions.json", import.meta.url);
  const { valid, invalid } = JSON.parse(readFileSync(file, "utf8")) as {
    valid: { header: string; outcome: string; body: string; content_type: string; metadata: object; omitted?: boolean }[];
    invalid: string[];
  };
  for (const { header, content_type: contentType, omitted = false, ...want } of valid) {
    const carried = decodeCompletion(`id=a${header}`)!;
    const { done } = carried;
    expect({ ...done, body: text(done.body), omitted: carried.omitted }).toEqual({ ...want, contentType, omitted });
    expect(encodeCompletion(carried, true)).toBe(header);
  }
  expect(invalid.map(decodeCompletion)).toEqual(invalid.map(() => undefined));
});

describe("a restart during an outage", () => {
  /** Runs the events on a worker that loses Warifu for good before they finish, and stops it. Returns the next handler. */
  async function stopInOutage(env: Env, done: Completion, ids: string[]) {
    const link = env.server.newLink();
    const client = link.client();
    const handle = async ({ id }: { id: string }) => {
      await sleep(2000);
      env.effects.push(id);
      return done;
    };
    env.broker.limit = 100;
    env.broker.send(ids);
    const { stop } = env.start({ handler: withService(client, handle) });
    await advanceSeconds(1);
    link.unavailable(0);
    await advanceSeconds(3);
    await stop();
    return withService(env.client, handle);
  }

  const result = { body: "paid", contentType: "text/plain", metadata: { k: "v" } };
  // `done` is the handler's completion, and `want` is what the server must store. HOLD forbids a takeover of an expired lease.
  test.each([
    { name: "regrant", done: result, want: result },
    { name: "hold", hold: true, done: result, want: result },
    { name: "rejected", done: { outcome: "REJECTED" as const }, want: { outcome: "REJECTED" } },
    {
      name: "no header space for the result",
      headerRoom: 1000,
      done: { body: "x".repeat(2000) },
      want: { body: "", omitted: "TOO_LARGE" },
    },
  ])("repeats no effect: $name", async ({ done, want, hold = false, headerRoom = Infinity }) => {
    const env = setupConsumer();
    env.server.consumer("orders", { hold });
    env.broker.headerRoom = headerRoom;
    // WebCrypto would hash an omitted body on another thread, which the fake clock does not wait for.
    const digest = vi.spyOn(crypto.subtle, "digest");
    digest.mockImplementation((_, body) => Promise.resolve(new Uint8Array(hash("sha256", body as Uint8Array, "buffer")).buffer));
    onTestFinished(() => digest.mockRestore());
    env.start({ handler: await stopInOutage(env, done, ["a", "b", "a"]) });
    await advanceSeconds(20);
    expect(env.broker.counts.acked + env.broker.counts.released).toBe(env.broker.counts.delivered);
    env.expectEffects(["a", "b"]);
    const { stored } = await resolveSoon(env.client.lookup("orders", "a"));
    expect({ ...stored, body: text(stored?.body) }).toMatchObject(want);
    expect(env.logCount("not recorded")).toBe(0);
  });

  test("does not let a duplicate overtake the completion", async () => {
    const env = setupConsumer();
    const handler = await stopInOutage(env, result, ["a"]);
    const parked = env.broker.queues.parking.pop()!;
    env.broker.send(["a"]);
    env.start({ handler });
    await advanceSeconds(0.5);
    env.broker.push("parking", parked);
    await advanceSeconds(60);
    env.expectEffects(["a"]);
    // The duplicate took no grant, so Warifu accepted the carried completion.
    expect(await resolveSoon(env.client.lookup("orders", "a"))).toMatchObject({ state: "COMPLETED", attempt: 1 });
  });

  test.each([0, 20])("finds the completion behind copies that are not due, for a duplicate after %i s", async (seconds) => {
    const env = setupConsumer();
    const handler = await stopInOutage(env, result, ["a"]);
    const carrier = env.broker.queues.parking.pop()!;
    env.broker.send(numberedIds("e", 150), { headers: { "warifu-retry-at": "99999999999999" } }, "parking");
    env.broker.push("parking", carrier);
    env.start({ handler });
    await advanceSeconds(seconds);
    env.broker.send(["a"]);
    await advanceSeconds(20);
    env.expectEffects(["a"]);
  });

  test("does not let duplicates on another worker run", async () => {
    const env = setupConsumer();
    const handler = await stopInOutage(env, result, ["a", "b"]);
    const other = new FakeBroker();
    other.queues.parking.push(...env.broker.queues.parking.splice(0));
    env.broker.send(["a", "b"]);
    env.start({ handler, concurrency: 2 });
    await advanceSeconds(0.5);
    env.start({ handler, broker: other });
    await advanceSeconds(60);
    env.expectEffects(["a", "b"]);
  });

  test("does not complete another event that a wrapping handler claims", async () => {
    const env = setupConsumer();
    await env.claimElsewhere("a/mail");
    const inner = await stopInOutage(env, result, ["a"]);
    const handle: typeof inner.handle = async (call) => {
      await inner.handle(call);
      return inner.handle({ ...call, event: { ...call.event, id: "a/mail" } });
    };
    env.start({ handler: { ...inner, handle } });
    await advanceSeconds(60);
    env.expectEffects(["a", "a"]); // the first worker ran "a", and the second ran "a/mail" for the same message
  });

  test("logs the command that resolves a completion if no copy is stored", async () => {
    const env = setupConsumer();
    env.broker.failing.forward = true;
    await stopInOutage(env, result, ["a"]);
    expect(env.logCount("may run again", "warifu claims resolve --unfinished --reason 'finished at shutdown' orders a")).toBe(1);
  });
});

test.each(["k", ""])("restarts add no run to a message with the key '%s'", async (key) => {
  const env = setupConsumer(failingHandler("", Infinity, new Error("timeout")));
  env.broker.limit = 1000;
  env.broker.send(["a"], { key });
  for (let deploys = 0; deploys < 40 && env.broker.queues.deadLetter.length === 0; deploys++) {
    const { stop } = env.start({ retryPeriodMs: 1_200_000 });
    await advanceSeconds(40);
    await stop();
  }
  env.expectDeadLetters(["HANDLER_FAILED"]);
  // The default of 5 attempts gives 4 logged retries and the dead letter. No restart was mistaken for a crash.
  expect([env.logCount("handler failed") + 1, env.logCount("runs alone")]).toEqual([5, 0]);
});

// `followers` messages have the failing event's key. `blocked` of them are fetched and wait behind it.
test.each([{ concurrency: 16, followers: 300, blocked: 300 }, { concurrency: 1, followers: 3, blocked: 0 }])(
  "a blocking event is named, and its wait ends once it is completed: concurrency $concurrency",
  async ({ concurrency, followers, blocked }) => {
    const env = setupConsumer(failingHandler("bad"));
    env.broker.expires = false;
    env.broker.send(["bad", ...numberedIds("e", followers)], { key: "k" });
    const { consumer } = env.start({ concurrency });
    await advanceSeconds(180);
    expect(consumer.stats()).toMatchObject({ blockingEventId: "bad", blocked });
    expect(env.logCount('"event_id":"bad"', "claims resolve --unfinished")).toBe(1);
    await resolveSoon(
      env.client.record({ consumer: "orders", id: "bad", digests: [{ scheme: "length", value: Uint8Array.of(0) }] }, {}),
    );
    await advanceSeconds(6);
    env.expectEffects(numberedIds("e", followers));
    expect(consumer.stats().blockingEventId).toBeUndefined();
  },
);

// With singleActive, the worker that holds a lease of 10 s consumes, and the others stand by.
describe("singleActive", () => {
  async function startElected(env: Env) {
    const link = env.server.newLink();
    const client = link.client();
    const worker = env.start({ handler: withService(client, ({ id }) => void env.effects.push(id)), singleActive: { client } });
    await advanceSeconds(1);
    return { ...worker, link, standby: () => worker.consumer.stats().standby };
  }

  test("lets a healthy standby take over soon after a clean stop", async () => {
    const env = setupConsumer();
    const [first, second] = [await startElected(env), await startElected(env)];
    env.broker.send(numberedIds("e", 20));
    await advanceSeconds(360);
    expect([first.standby(), second.standby()]).toEqual([false, true]);
    expect([second.consumer.health(), second.consumer.stats().received]).toEqual([undefined, 0]);
    first.controller.abort();
    await advanceSeconds(2);
    expect(second.standby()).toBe(false);
  });

  // If the broker cannot take messages back, the successor waits for as long as a whole shutdown.
  // Columns: the order that the broker guarantees, and the successor's extra wait in seconds.
  test.each([["per-worker", 0], ["per-connection", 29]] as const)("hands over after a lost lease: %s", async (order, takeover) => {
    const env = setupConsumer();
    env.broker.settings = { warnings: [], order };
    env.broker.limit = 100;
    const [first, second] = [await startElected(env), await startElected(env)];
    const cut = first.link.unavailable(0);
    env.broker.send(["a", "b", "c"], { key: "k" });
    await advanceSeconds(7 + takeover);
    expect(second.standby()).toBe(true);
    await advanceSeconds(5);
    cut.end();
    await advanceSeconds(10);
    expect([first.standby(), second.standby()]).toEqual([true, false]);
    env.expectEffects(["a", "b", "c"]);
    // The first worker received and released the 3 messages, and the second received and acknowledged them.
    env.expectDeliveredAckedReleased(6, 3, 3);
  });

  test("makes a new standby wait for the predecessor too", async () => {
    const env = setupConsumer();
    const [first, second] = [await startElected(env), await startElected(env)];
    first.link.unavailable(0);
    await advanceSeconds(14);
    second.controller.abort();
    const third = await startElected(env);
    await advanceSeconds(20);
    expect(third.standby()).toBe(true);
    await advanceSeconds(25);
    expect(third.standby()).toBe(false);
  });

  // After an outage, a server keeps an expired lease for its holder, and a successor would wait for that holder's stop as well.
  // The holder cannot claim here, so only its release can spare the standby these waits.
  test.each(["active", "awaiting its predecessor"])("releases an expired lease after an outage: %s", async (state) => {
    const env = setupConsumer();
    env.broker.settings = { warnings: [], order: "per-connection" };
    let holder = await startElected(env);
    if (state !== "active") {
      holder.link.unavailable(0);
      holder = await startElected(env);
      await advanceSeconds(12);
    }
    const standby = await startElected(env);
    const [holderCut, standbyCut] = [holder.link.unavailable(0), standby.link.unavailable(0)];
    await advanceSeconds(50);
    holderCut.end();
    holder.link.unavailable(0, "claim");
    await advanceSeconds(10);
    standbyCut.end();
    await advanceSeconds(10);
    expect([holder.standby(), standby.standby()]).toEqual([true, false]);
  });

  test("does not release a lost lease before the predecessor has stopped", async () => {
    const env = setupConsumer();
    const [first, second] = [await startElected(env), await startElected(env)];
    first.link.unavailable(0);
    await advanceSeconds(10);
    second.link.unavailable(0, "extend");
    await advanceSeconds(15);
    const third = await startElected(env);
    await advanceSeconds(8);
    expect([second.standby(), third.standby()]).toEqual([true, true]);
  });

  test("lets a worker that keeps its lease but cannot work resign once", async () => {
    const env = setupConsumer();
    const link = env.server.newLink();
    env.broker.limit = 100;
    env.start({ handler: withService(link.client(), () => undefined), singleActive: { client: env.client } });
    await advanceSeconds(1);
    link.unavailable(0, "claim");
    env.broker.send(["a"]);
    await advanceSeconds(600);
    // The worker resigned after 45 s and released the message. It was then elected again, and kept the second delivery.
    env.expectDeliveredAckedReleased(2, 0, 1);
  });

  test.each(["no order", "no client", "fail open"])("refuses a set-up that cannot work: %s", async (problem) => {
    const env = setupConsumer();
    if (problem === "no order") env.broker.settings = { warnings: [], order: "none" };
    if (problem === "fail open") env.server.consumer("orders", { onUnavailable: "FAIL_OPEN" });
    const { ended } = env.start({ singleActive: problem === "no client" ? ({} as never) : { client: env.client } });
    expect(await resolveSoon(ended)).toBeInstanceOf(ConfigError);
  });

  test.each([
    { name: "vacant", consumers: 0, ready: 1, waitSeconds: 0, warnings: 0 },
    { name: "no leader", consumers: 0, ready: 0, waitSeconds: 180, warnings: 0 },
    { name: "consumers of a dead node", consumers: 1, ready: 1, waitSeconds: 180, warnings: 1 },
  ])("subscribes only to a vacant queue: $name", async ({ consumers, ready, waitSeconds, warnings }) => {
    const env = setupConsumer();
    env.broker.settings = {
      warnings: [],
      watchQueue: async (_, report) => {
        for (let n = 0; n < 200; n++) if (!(await report(consumers, ready))) return;
        throw new Error("a lost connection does not restart the wait");
      },
    };
    env.broker.send(["a"]);
    await startElected(env);
    if (waitSeconds > 0) {
      await advanceSeconds(waitSeconds - 2);
      env.expectEffects([]);
    }
    await advanceSeconds(5);
    env.expectEffects(["a"]);
    expect([env.logCount("although"), env.logCount("no longer active")]).toEqual([warnings, 0]);
  });
});

describe("order keys", () => {
  function setupSource(order: "none" | "per-connection" | "per-worker" | "per-key", key: string) {
    const env = setupConsumer();
    env.broker.settings = { warnings: [], order };
    env.broker.limit = 5;
    env.broker.send(["a", "b"], { key });
    return env;
  }

  async function expectRefusal({ ended }: ReturnType<Env["start"]>) {
    await advanceSeconds(5);
    expect(await Promise.race([ended, Promise.resolve("running")])).toBeInstanceOf(ConfigError);
  }

  test.each(["none", "per-connection", "per-worker"] as const)("stop a worker until its options choose: %s", async (order) => {
    const env = setupSource(order, "k");
    for (let restarts = 0; restarts < 10; restarts++) await expectRefusal(env.start());
    env.expectDeliveredAckedReleased(2, 0, 2); // only the first worker has fetched
    env.start({ unorderedAcrossWorkers: true });
    await advanceSeconds(1);
    env.expectEffects(["a", "b"]);
  });

  test("are not lost in restarts if the handler stores no flags", async () => {
    const env = setupSource("per-worker", "k");
    const inner = withService(env.client, ({ id }) => void env.effects.push(id));
    const handler = { observing: inner.observing, retention: inner.retention.bind(inner), handle: inner.handle.bind(inner) };
    for (let restarts = 0; restarts < 10; restarts++) await expectRefusal(env.start({ handler }));
    env.expectEffects([]);
    env.start({ unorderedAcrossWorkers: true });
    await advanceSeconds(5);
    env.expectEffects(["a", "b"]);
  });

  test("from a function are refused at the start", async () => {
    const env = setupSource("per-worker", "");
    await expectRefusal(env.start({ orderKey: ({ id }) => id }));
    env.expectDeliveredAckedReleased(0, 0, 0);
  });

  test.each([["per-worker", ""], ["per-key", "k"]] as const)("need no choice: %s, key '%s'", async (order, key) => {
    const env = setupSource(order, key);
    env.start();
    await advanceSeconds(1);
    env.expectEffects(["a", "b"]);
  });

  test("allow only one choice", () => {
    const env = setupConsumer();
    expect(() => env.start({ singleActive: { client: env.client }, unorderedAcrossWorkers: true })).toThrow(ConfigError);
  });
});

test("a permanent error is logged as one", async () => {
  const env = setupConsumer(failingHandler("", Infinity, permanent("no such product")));
  env.broker.send(["a"]);
  env.start();
  await advanceSeconds(1);
  expect([env.logCount("dead-lettered", "PermanentError"), env.logCount("RetryableError")]).toEqual([1, 0]);
});

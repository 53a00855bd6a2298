import { readFileSync } from "node:fs";
import { beforeEach, describe, expect, test, vi } from "vitest";
import { ConfigError, permanent, withService } from "../../src/consumer.js";
import { decodeCompletion, encodeCompletion } from "../../src/consumer/carried-completion.js";
import type { Completion } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, failing, FakeBroker, numbered, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

type Rig = ReturnType<typeof rig>;
const text = (bytes: unknown) => Buffer.from(bytes as Uint8Array).toString();

async function settled<T>(call: Promise<T>) {
  await elapse(0.1);
  return call;
}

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
  /** Runs the events on a worker that loses Warifu for good before they finish. Returns the next worker's handler. */
  async function stopInOutage(r: Rig, done: Completion, ids: string[]) {
    const link = r.server.newLink();
    const client = link.client();
    const handle = async ({ id }: { id: string }) => {
      await sleep(2000);
      r.effects.push(id);
      return done;
    };
    r.broker.limit = 100;
    r.broker.send(ids);
    const { stop } = r.start({ handler: withService(client, handle) });
    await elapse(1);
    link.unavailable(0);
    await elapse(3);
    await stop();
    return withService(r.client, handle);
  }

  const result = { body: "paid", contentType: "text/plain", metadata: { k: "v" } };
  test.each([
    { name: "regrant", done: result, want: result },
    { name: "hold", hold: true, done: result, want: result },
    { name: "rejected", done: { outcome: "REJECTED" as const }, want: { outcome: "REJECTED" } },
    { name: "no room for a result", headerRoom: 1000, done: { body: "x".repeat(2000) }, want: { body: "", omitted: "TOO_LARGE" } },
  ])("repeats no effect: $name", async ({ done, want, hold = false, headerRoom = Infinity }) => {
    const r = rig();
    r.server.consumer("orders", { hold });
    r.broker.headerRoom = headerRoom;
    r.start({ handler: await stopInOutage(r, done, ["a", "b", "a"]) });
    await vi.waitFor(async () => {
      await elapse(1); // the hash of an omitted body is computed off the fake clock
      expect(r.broker.counts.acked + r.broker.counts.released).toBe(r.broker.counts.delivered);
    });
    r.expectEffects(["a", "b"]);
    const { stored } = await settled(r.client.lookup("orders", "a"));
    expect({ ...stored, body: text(stored?.body) }).toMatchObject(want);
    expect(r.logged("not recorded")).toBe(0);
  });

  test("does not let a duplicate overtake the completion", async () => {
    const r = rig();
    const handler = await stopInOutage(r, result, ["a"]);
    const parked = r.broker.queues.parking.pop()!;
    r.broker.send(["a"]);
    r.start({ handler });
    await elapse(0.5);
    r.broker.push("parking", parked);
    await elapse(60);
    r.expectEffects(["a"]);
    expect(await settled(r.client.lookup("orders", "a"))).toMatchObject({ state: "COMPLETED", attempt: 2 });
  });

  test.each([0, 20])("finds the completion behind copies that are not due, for a duplicate after %i s", async (seconds) => {
    const r = rig();
    const handler = await stopInOutage(r, result, ["a"]);
    const carrier = r.broker.queues.parking.pop()!;
    r.broker.send(numbered("e", 150), { headers: { "warifu-retry-at": "99999999999999" } }, "parking");
    r.broker.push("parking", carrier);
    r.start({ handler });
    await elapse(seconds);
    r.broker.send(["a"]);
    await elapse(20);
    r.expectEffects(["a"]);
  });

  test("does not let duplicates on another worker run", async () => {
    const r = rig();
    const handler = await stopInOutage(r, result, ["a", "b"]);
    const other = new FakeBroker();
    other.queues.parking.push(...r.broker.queues.parking.splice(0));
    r.broker.send(["a", "b"]);
    r.start({ handler, concurrency: 2 });
    await elapse(0.5);
    r.start({ handler, broker: other });
    await elapse(60);
    r.expectEffects(["a", "b"]);
  });

  test("does not complete another event that a wrapping handler claims", async () => {
    const r = rig();
    await r.claimElsewhere("a/mail");
    const inner = await stopInOutage(r, result, ["a"]);
    const handle: typeof inner.handle = async (call) => {
      await inner.handle(call);
      return inner.handle({ ...call, event: { ...call.event, id: "a/mail" } });
    };
    r.start({ handler: { ...inner, handle } });
    await elapse(60);
    r.expectEffects(["a", "a"]);
  });

  test("logs the command that resolves a completion if no copy is stored", async () => {
    const r = rig();
    r.broker.failing.forward = true;
    await stopInOutage(r, result, ["a"]);
    expect(r.logged("may run again", "warifu claims resolve --unfinished --reason 'finished at shutdown' orders a")).toBe(1);
  });
});

test.each(["k", ""])("restarts add no run to a message with the key '%s'", async (key) => {
  const r = rig(failing("", Infinity, new Error("timeout")));
  r.broker.limit = 1000;
  r.broker.send(["a"], { key });
  for (let deploys = 0; deploys < 40 && r.broker.queues.deadLetter.length === 0; deploys++) {
    const { stop } = r.start({ retryPeriodMs: 1_200_000 });
    await elapse(40);
    await stop();
  }
  r.expectDead(["HANDLER_FAILED"]);
  expect([r.logged("handler failed") + 1, r.logged("runs alone")]).toEqual([5, 0]);
});

test.each([{ concurrency: 16, followers: 300, blocked: 300 }, { concurrency: 1, followers: 3, blocked: 0 }])(
  "a blocking event is named, and its wait ends once it is completed: concurrency $concurrency",
  async ({ concurrency, followers, blocked }) => {
    const r = rig(failing("bad"));
    r.broker.expires = false;
    r.broker.send(["bad", ...numbered("e", followers)], { key: "k" });
    const { consumer } = r.start({ concurrency });
    await elapse(180);
    expect(consumer.stats()).toMatchObject({ blockingEventId: "bad", blocked });
    expect(r.logged('"event_id":"bad"', "claims resolve --unfinished")).toBe(1);
    await settled(r.client.record({ consumer: "orders", id: "bad", digests: [{ scheme: "length", value: Uint8Array.of(0) }] }, {}));
    await elapse(6);
    r.expectEffects(numbered("e", followers));
    expect(consumer.stats().blockingEventId).toBeUndefined();
  },
);

describe("singleActive", () => {
  async function startElected(r: Rig) {
    const link = r.server.newLink();
    const client = link.client();
    const worker = r.start({ handler: withService(client, ({ id }) => void r.effects.push(id)), singleActive: { client } });
    await elapse(1);
    return { ...worker, link, standby: () => worker.consumer.stats().standby };
  }

  test("lets a healthy standby take over soon after a clean stop", async () => {
    const r = rig();
    const [first, second] = [await startElected(r), await startElected(r)];
    r.broker.send(numbered("e", 20));
    await elapse(360);
    expect([first.standby(), second.standby()]).toEqual([false, true]);
    expect([second.consumer.health(), second.consumer.stats().received]).toEqual([undefined, 0]);
    first.controller.abort();
    await elapse(2);
    expect(second.standby()).toBe(false);
  });

  // Without a way to take messages back, the successor allows for a whole shutdown.
  test.each([["per-worker", 0], ["per-connection", 29]] as const)("hands over after a lost lease: %s", async (order, takeover) => {
    const r = rig();
    r.broker.settings = { warnings: [], order };
    r.broker.limit = 100;
    const [first, second] = [await startElected(r), await startElected(r)];
    const cut = first.link.unavailable(0);
    r.broker.send(["a", "b", "c"], { key: "k" });
    await elapse(7 + takeover);
    expect(second.standby()).toBe(true);
    await elapse(5);
    cut.end();
    await elapse(10);
    expect([first.standby(), second.standby()]).toEqual([true, false]);
    r.expectEffects(["a", "b", "c"]);
    r.expectBroker(6, 3, 3);
  });

  test("makes a new standby wait for the predecessor too", async () => {
    const r = rig();
    const [first, second] = [await startElected(r), await startElected(r)];
    first.link.unavailable(0);
    await elapse(14);
    second.controller.abort();
    const third = await startElected(r);
    await elapse(20);
    expect(third.standby()).toBe(true);
    await elapse(25);
    expect(third.standby()).toBe(false);
  });

  test("lets a worker that keeps its lease but cannot work resign once", async () => {
    const r = rig();
    const link = r.server.newLink();
    r.broker.limit = 100;
    r.start({ handler: withService(link.client(), () => undefined), singleActive: { client: r.client } });
    await elapse(1);
    link.unavailable(0, "claim");
    r.broker.send(["a"]);
    await elapse(600);
    r.expectBroker(2, 0, 1);
  });

  test.each(["no order", "no client", "fail open"])("refuses a set-up that cannot work: %s", async (fault) => {
    const r = rig();
    if (fault === "no order") r.broker.settings = { warnings: [], order: "none" };
    if (fault === "fail open") r.server.consumer("orders", { onUnavailable: "FAIL_OPEN" });
    const { ended } = r.start({ singleActive: fault === "no client" ? {} : { client: r.client } });
    expect(await settled(ended)).toBeInstanceOf(ConfigError);
  });

  test.each([["per-worker", "k", 1], ["none", "k", 1], ["per-worker", "", 0], ["per-key", "k", 0]] as const)(
    "is suggested once if it is missing: %s, key '%s'",
    async (order, key, warnings) => {
      const r = rig();
      r.broker.settings = { warnings: [], order };
      r.broker.send(["a", "b"], { key });
      r.start();
      await elapse(1);
      expect(r.logged("order keys")).toBe(warnings);
    },
  );
});

test.each([
  [{ retryDelayMs: 1 }, 1], [{ maxPauseMs: 1 }, 1],
  [{ retryDelayMs: 1, maxAttempts: 5 }, 0], [{ retryDelayMs: 1, retryPeriodMs: 0 }, 0],
])("an option that turns the retry period off is logged: %o", async (options, warnings) => {
  const r = rig();
  r.start(options);
  await elapse(1);
  expect(r.logged("without retryPeriodMs")).toBe(warnings);
});

test("a permanent error is logged as one", async () => {
  const r = rig(failing("", Infinity, permanent("no such product")));
  r.broker.send(["a"]);
  r.start();
  await elapse(1);
  expect([r.logged("dead-lettered", "PermanentError"), r.logged("RetryableError")]).toEqual([1, 0]);
});

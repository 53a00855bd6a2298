import type { SQSHandler, SQSRecord } from "aws-lambda";
import { afterEach, beforeEach, describe, expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { delivery, type Queue } from "../../src/brokers/sqs-queue.js";
import { ConfigError, header, type Message, withService } from "../../src/consumer.js";
import { type Client, createClient, reject, retryable, step } from "../../src/index.js";
import { sqsHandler, type SqsHandlerOptions } from "../../src/brokers/sqs-lambda.js";
import { sleep } from "../../src/runtime/clock.js";
import { type ConsumerPolicy, createMemoryServer } from "../../src/testing.js";
import { realServer } from "../testing/subject.js";
import { waitUntil } from "../time.js";
import { advanceSeconds } from "./setup.js";

const text = (stringValue: string) => ({ dataType: "String", stringValue });
const remaining = (ms: number) => ({ getRemainingTimeInMillis: () => ms });

/** Parses space-separated messages of the form eventId/action/group/body. Each SQS message ID is the message's index. */
function batch(messages: string, queue = "orders.fifo") {
  const Records = messages.split(" ").map((message, i) => {
    const [id = "", action = "", MessageGroupId = "", body = ""] = message.split("/");
    const messageAttributes: SQSRecord["messageAttributes"] = { id: text(id), do: text(action) };
    return { messageId: String(i), body, attributes: { MessageGroupId }, messageAttributes, eventSourceARN: `arn:aws:sqs:eu-west-1:1:${queue}` };
  });
  return { Records };
}

/** One instance of a function. Its handler does what the "do" header says, or else sleeps for that many seconds. */
function instance(client: Client, options: Partial<SqsHandlerOptions> = {}, service?: Parameters<typeof withService>[2]) {
  const effects: string[] = [];
  const hung: (() => void)[] = [];
  const work = async ({ headers: { id = "", do: action = "" } }: Message, _: unknown, signal: AbortSignal) => {
    if (action === "fail") throw retryable("failed");
    if (action === "throw") throw new Error("failed");
    if (action === "reject") throw reject({});
    if (action === "hang") await new Promise<void>((resolve) => hung.push(resolve));
    else if (action !== "") await sleep(Number(action) * 1000, signal);
    effects.push(id);
  };
  const handler = sqsHandler({
    name: "orders", id: header("id"), handler: withService(client, work, service), logger: { warn: vi.fn() }, reportBatchItemFailures: true,
    digests: ({ body }) => [{ scheme: "test", value: Uint8Array.of(0, ...body) }], // hashing would take real time
    ...options,
  });
  const start = async (messages: string, ms = 60_000, queue?: string) =>
    (await handler(batch(messages, queue), remaining(ms))).batchItemFailures.map(({ itemIdentifier }) => Number(itemIdentifier));
  /** Returns the failed indexes. Time stops when the handler returns, as on Lambda. */
  const invoke = async (messages: string, ms = 60_000, queue?: string) => {
    const [until, settled, result] = [Date.now() + ms, vi.fn(), start(messages, ms, queue)];
    void result.then(settled, settled);
    for (await advanceSeconds(0); settled.mock.calls.length === 0; await advanceSeconds(0.05)) expect(
      Date.now(),
    ).toBeLessThan(until);
    return result;
  };
  return { handler, start, invoke, effects, hung };
}

function setup(policy: ConsumerPolicy = {}, options: Partial<SqsHandlerOptions> = {}) {
  const server = createMemoryServer();
  server.clock.run();
  server.consumer("orders", policy);
  return { server, state: (id: string) => server.lookup("orders", id).state, ...instance(server.client(), options) };
}

afterEach(() => void vi.useRealTimers());

// A fault's first argument is the number of requests that it affects, and 0 means all. With `hold`, an expired lease puts its
// event in doubt, which blocks new attempts. An invocation has 60 s unless `invoke` gets another time.
describe("on virtual time", () => {
  beforeEach(() => void vi.useFakeTimers());

  test("reports exactly the messages without an outcome", async () => {
    const { invoke, effects } = setup({}, {
      skip: ({ headers }) => headers["id"] === "skip",
      time: ({ headers }) => (headers["id"] === "old" ? new Date("2001-01-01") : undefined),
    });
    // These fail: other content for "a" (2), two handler errors (3, 4), a missing ID (5) and an event that is too old (6).
    expect(await invoke("a/10 a a///other b/fail c/throw / old d/reject skip")).toEqual([2, 3, 4, 5, 6]);
    expect(await invoke("c b")).toEqual([0]); // "c" still has its lease, but "b" was released
    expect(effects).toEqual(["a", "b"]);
  });

  test("a failure stops only its FIFO group, and only for this invocation", async () => {
    const { invoke, effects, state } = setup();
    // "c" fails and stops "d" in group x. The message without an ID stops "e" in group y.
    expect(await invoke("a/2/x b//x c/fail/x d//x //y e//y f/1/z")).toEqual([2, 3, 4, 5]);
    expect(state("d")).toBe("ABSENT");
    expect(await invoke("c/1/x d//x d//y c//y")).toEqual([]);
    // A standard queue ignores groups.
    expect(await invoke("g/fail/x h//x", 60_000, "standard")).toEqual([0]);
    expect(effects).toEqual(["f", "a", "b", "c", "d", "h"]);
  });

  test("a failure fails the invocation unless partial responses are declared", async () => {
    const { invoke, effects } = setup({}, { reportBatchItemFailures: false });
    await expect(invoke("a/fail b/1")).rejects.toHaveProperty("cause.name", "RetryableError");
    expect(await invoke("a b")).toEqual([]);
    expect(effects).toEqual(["b", "a"]);
  });

  test("starts a message only if the invocation has time left for it", async () => {
    const { server, invoke, state } = setup({ hold: true }, { concurrency: 1 });
    expect(await invoke("a/20 b/20 c/20")).toEqual([2]);
    expect(await invoke("c", 0)).toEqual([0]);
    expect(state("c")).toBe("ABSENT");
    // The grant arrives too late for a run, so it is released.
    server.slow(1, 3800, "claim");
    expect(await invoke("c", 5000)).toEqual([0]);
    expect(state("c")).toBe("RELEASED");
  });

  test("waits for completions, and reports those that are not confirmed", async () => {
    const { server, invoke, effects, state } = setup();
    server.unavailable(2, "complete");
    expect(await invoke("a/999")).toEqual([]);
    expect(state("a")).toBe("COMPLETED");
    server.unavailable(0, "complete");
    expect(await invoke("b")).toEqual([0]);
    server.heal();
    vi.setSystemTime(Date.now() + 600_000); // a freeze: no timer fires
    server.clock.advance(600_000);
    expect(await invoke("b")).toEqual([]);
    expect(effects).toEqual(["a", "b"]);
  });

  test.each([3_600_000, 20_000])("a hung handler's lease ends with the invocation, at a maximum of %d ms", async (leaseMaxMs) => {
    const { server, invoke, effects, hung, state } = setup({ hold: true, leaseMaxMs });
    const deadline = Date.now() + 60_000;
    expect(await invoke("a/hang/x b//x c")).toEqual([0, 1]);
    // The lease ends 1 to 2 s after the invocation's deadline.
    expect(Math.abs(Number(server.lookup("orders", "a").leaseUntil) - deadline - 1500)).toBeLessThanOrEqual(501);
    await advanceSeconds(4);
    expect(state("a")).toBe("IN_DOUBT");
    expect(await invoke("a")).toEqual([0]);
    // The hung handler returns late. It completes "a", but must not start "b", which follows it in its group.
    hung[0]!();
    await advanceSeconds(1);
    expect(state("b")).toBe("ABSENT");
    expect(await invoke("a//x b//x")).toEqual([]);
    expect(effects).toEqual(["c", "a", "b"]);
  });

  test("recovery leaves only the event that it cannot look up", async () => {
    const { server, invoke, state } = setup({ hold: true });
    expect(await invoke("found/hang absent/hang unknown/hang")).toEqual([0, 1, 2]);
    const lookup = ({ eventId: id }: { eventId: string }) => {
      if (id === "unknown") throw new Error("the provider is down");
      return id === "found" ? { found: true as const, completion: {} } : { found: false as const };
    };
    const next = instance(server.client(), {}, { recovery: { delayMs: 10_000, lookup } });
    await advanceSeconds(15);
    expect(await next.invoke("found absent unknown")).toEqual([2]);
    expect([next.effects, state("found")]).toEqual([["absent"], "COMPLETED"]);
  });

  test("awaitHungHandlers waits for a handler, but not for a completion", async () => {
    const { server, invoke, hung } = setup({}, { awaitHungHandlers: true });
    setTimeout(() => hung[0]!(), 59_500);
    expect(await invoke("a/hang")).toEqual([]);
    server.unavailable(0, "complete");
    expect(await invoke("b")).toEqual([0]);
  });

  test("survives a brief outage and a stale policy", async () => {
    const { server, invoke } = setup();
    server.unavailable(3, "claim");
    expect(await invoke("a")).toEqual([]);
    server.consumer("orders", { leaseMaxMs: 5000 });
    expect(await invoke("b/20")).toEqual([]);
    server.unavailable(0);
    expect(await invoke("c")).toEqual([0]);
  });

  test("fails open only during the outage, and reconciles before it returns", async () => {
    const { server, invoke, effects, state } = setup({ onUnavailable: "FAIL_OPEN" });
    await instance(server.client()).invoke("x y z");
    server.unavailable(3, "claim");
    server.unavailable(1, "reconcile");
    expect(await invoke("a")).toEqual([]);
    expect(state("a")).toBe("COMPLETED");
    // These runs leave nothing to reconcile, so no request closes the breaker.
    server.unavailable(0);
    for (let i = 0; i < 20; i++) await invoke("b/fail").then(() => advanceSeconds(0.3));
    server.heal();
    await advanceSeconds(5);
    server.slow(0, 50);
    expect(await invoke("x y z")).toEqual([]);
    expect(effects).toEqual(["a"]);
  });
});

test("rejects wrong options, arguments and API keys", async () => {
  const { server, handler } = setup();
  expect(() => setup({}, { concurrency: 0 })).toThrow(ConfigError);
  for (const event of [null, {}, { Records: [{ Sns: {} }] }]) {
    await expect(handler(event as never, remaining(1))).rejects.toThrow(ConfigError);
  }
  await expect(handler(batch("a"), undefined as never)).rejects.toThrow(ConfigError);
  await expect(instance(server.client({ apiKey: "wrong" })).start("a")).rejects.toThrow(ConfigError);
});

test("takes AWS's types, and builds the same message as the SQS adapter", async () => {
  const skip = vi.fn(() => true);
  const { handler } = setup({}, { skip });
  expectTypeOf(handler).toExtend<SQSHandler>();
  const packed = '{"packed":{"type":"Binary","binary":"eW8="}}';
  const messageAttributes = { bytes: { dataType: "Binary", binaryValue: "aGk=" }, "warifu-attributes": text(packed) };
  const raw = { ...batch("//g/é").Records[0]!, messageAttributes };
  await handler({ Records: [raw] }, remaining(60_000));
  const { message } = delivery({ url: "https://sqs.eu-west-1.amazonaws.com/1/orders.fifo" } as Queue, { source: "" } as never, {
    Body: "é",
    Attributes: { MessageGroupId: "g" },
    MessageAttributes: {
      bytes: { DataType: "Binary", BinaryValue: Buffer.from("hi") },
      "warifu-attributes": { DataType: "String", StringValue: packed },
    },
  });
  expect(skip).toHaveBeenCalledWith({ ...message, raw });
});

test("a real server lets a successor take over a killed invocation, and accepts a frozen one's late completion", async () => {
  const { server, subject } = await realServer();
  onTestFinished(() => server.stop());
  await subject().declare("held", { hold: true });
  const connect = () => createClient({ url: server.url, apiKey: server.apiKey });
  const client = connect();
  const awaitState = (state: string) => waitUntil(async () => (await client.lookup("held", "b")).state === state, 50);
  vi.useFakeTimers(); // freezes the functions, but not the server
  const [killed, frozen] = [instance(connect()), instance(connect(), { name: "held" })];
  for (const { start, hung } of [killed, frozen]) {
    void start("a//x b/hang/x c//x", 2000);
    await waitUntil(() => hung.length > 0);
  }
  const { grantedAt, leaseUntil } = await client.lookup("orders", "b");
  expect(Number(leaseUntil) - Number(grantedAt)).toBeCloseTo(4000, -1); // the invocation's 2 s and a margin of 2 s
  await awaitState("IN_DOUBT");

  // The consumer "orders" grants "b" again. "held" keeps it in doubt, which also blocks "c" in its group.
  const successor = instance(client);
  expect(await successor.start("a//x b//x c//x")).toEqual([]);
  expect([killed.effects, successor.effects]).toEqual([["a"], ["b", "c"]]);
  expect(await instance(client, { name: "held" }).start("a//x b//x c//x")).toEqual([1, 2]);

  // The frozen instance resumes, and completes "b" late.
  await advanceSeconds(5);
  vi.useRealTimers();
  await server.restart(); // the frozen instance's connections are gone
  frozen.hung[0]!();
  await awaitState("COMPLETED");
  expect(frozen.effects).toEqual(["a", "b"]);
  expect(await frozen.start("a//x b//x c//x")).toEqual([]);
  expect(frozen.effects).toEqual(["a", "b", "c"]);
});

test("a redelivery to a function repeats no finished step, and looks an open one up", async () => {
  vi.useFakeTimers();
  const server = createMemoryServer();
  const [reserve, mail] = [vi.fn(), vi.fn()];
  const handler = withService(server.client(), async (_, grant) => {
    await step(grant, "reserve", reserve);
    await step(grant, "mail", mail.bind(undefined, await step(grant, "charge", () => new Error("timeout"), { hold: true })));
  }, { stepRecovery: { charge: { delayMs: 0, lookup: (_doubt, _signal, { headers }) => ({ found: true, value: headers["id"] }) } } });
  const { invoke } = instance(server.client(), { handler });
  expect(await invoke("a")).toEqual([0]);
  server.clock.advance(120_000);
  expect(await invoke("a")).toEqual([]);
  expect([reserve.mock.calls.length, mail.mock.calls]).toEqual([1, [["a", expect.anything()]]]);
});

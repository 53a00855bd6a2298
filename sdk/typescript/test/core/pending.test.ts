import { expect, onTestFinished, test, vi } from "vitest";
import { Breaker } from "../../src/transport/breaker.js";
import { RetryBudget } from "../../src/retry/retry-budget.js";
import { CallRunner } from "../../src/retry/retry.js";
import { Failure } from "../../src/transport/errors.js";
import { encodeCompletion } from "../../src/transport/request.js";
import { configOf } from "../../src/api/options.js";
import { PendingCompletions } from "../../src/failure-policy/pending-completions.js";
import { abortFailure } from "../../src/runtime/call-scope.js";
import { sleep } from "../../src/runtime/clock.js";
import { newTransport } from "../../src/transport/transport.js";
import { FakeServer } from "../failopen/fake.js";

// PendingCompletions holds completions that could not be delivered, and resends them in the background.
const grant = { unprotected: false, consumer: "c", attemptId: "", fence: 1n, attempt: 1, takeover: "NONE", leaseUntilMs: 0, recorded: false } as const;

test("pending completions have a memory limit: bodies are dropped first, and then entries", async () => {
  const config = configOf({ transport: new FakeServer().transport });
  const runner = new CallRunner(config, newTransport(config).rpc, new RetryBudget(0, 0), new Breaker());
  runner.closing.abort();
  const pending = new PendingCompletions(runner, () => Promise.resolve(new Failure("complete", "UNAVAILABLE")));
  const large = await encodeCompletion({ body: new Uint8Array(512 << 10) }, false);
  const small = await encodeCompletion({ metadata: { k: "v".repeat(4000) } }, false);
  for (let n = 0; n < 9000; n++) await pending.retain({ ...grant, eventId: String(n) }, n <= 64 ? large : small);
  const retained = ["0", "64", "8999"].map((id) => pending.find({ consumer: "c", id })?.prepared.stored);
  // Bodies are kept up to 32 MiB, which 64 large entries exceed. Entries are kept up to 64 MiB, which the small ones exceed.
  expect(retained.map((s) => s && [s.omitted, s.body.length])).toEqual([["NONE", 512 << 10], ["TOO_LARGE", 0], undefined]);
});

// A server delays takeovers for one minute after a lock blocked a completion, so none may wait that long for its turn.
// `releasing` means that the entries are releases. `least` counts distinct entries, and `most` counts all sends.
test.each([
  { kind: "OVERLOADED", releasing: false, least: 300, most: 800 },
  { kind: "OVERLOADED", releasing: true, least: 10, most: 20 },
  { kind: "UNAVAILABLE", releasing: false, least: 10, most: 20 },
] as const)("under $kind, ten seconds resend $least of 300 entries (releases: $releasing)", async ({ kind, releasing, least, most }) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const config = configOf({ transport: new FakeServer().transport });
  const runner = new CallRunner(config, newTransport(config).rpc, new RetryBudget(0, 0), new Breaker());
  const failure = new Failure("complete", kind);
  failure.retryAfterMs = 200;
  const sent: string[] = [];
  const send = (_: unknown, { eventId }: { eventId: string }) => {
    sent.push(eventId);
    return Promise.resolve(failure);
  };
  const pending = new PendingCompletions(runner, send, releasing);
  const prepared = await encodeCompletion({}, false);
  for (let n = 0; n < 300; n++) await pending.retain({ ...grant, eventId: String(n) }, prepared);
  await vi.advanceTimersByTimeAsync(60_000);
  sent.length = 0;
  await vi.advanceTimersByTimeAsync(10_000);
  runner.closing.abort();
  expect(new Set(sent).size).toBeGreaterThanOrEqual(least);
  expect(sent.length).toBeLessThanOrEqual(most);
});

test("close reports a completion that times out in a round that delivers another", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const config = configOf({ transport: new FakeServer().transport });
  const runner = new CallRunner(config, newTransport(config).rpc, new RetryBudget(0, 0), new Breaker());
  runner.closing.abort();
  const pending = new PendingCompletions(runner, async (scope, { eventId }) => {
    const responded = await sleep(eventId === "fast" ? 1 : 2 * config.closeTimeoutMs, scope.signal);
    return responded ? {} : abortFailure(scope, "complete", true);
  });
  const prepared = await encodeCompletion({}, false);
  for (const eventId of ["fast", "slow"]) await pending.retain({ ...grant, eventId }, prepared);
  const closed = pending.close();
  await vi.advanceTimersByTimeAsync(config.closeTimeoutMs);
  expect(await closed).toMatchObject({ kind: "UNAVAILABLE", reason: "NOT_RECORDED" });
});

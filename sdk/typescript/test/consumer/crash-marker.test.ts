import { beforeEach, expect, test, vi } from "vitest";
import { claimMarker } from "../../src/consumer/crash-marker.js";
import { exchange, recordsOf, recordTime } from "../../src/consumer/bookkeeping.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// The loop detects crash loops with bookkeeping records: a crash marker that is held during a run, and crash records.
beforeEach(() => void vi.useFakeTimers());

// The store may hold one that was written under HOLD and is in doubt. It must not hold up its message.
// An ordinary event ID simulates that.
async function setupInDoubt() {
  const env = setupConsumer();
  env.server.consumer("orders", { hold: true });
  await env.claimElsewhere("dummy");
  await advanceSeconds(31);
  expect(env.server.lookup("orders", "dummy").state).toBe("IN_DOUBT");
  const event = { consumer: "orders", id: "dummy", digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  return { client: env.client, event, signal: new AbortController().signal };
}

test("a marker in doubt is skipped", async () => {
  const { client, event, signal } = await setupInDoubt();
  const [marker] = await Promise.all([claimMarker(client, event, signal), advanceSeconds(1)]);
  expect(marker).toBeUndefined();
});

test("a crash record in doubt is refused", async () => {
  const { client, event } = await setupInDoubt();
  const target = { store: recordsOf(client, event), id: event.id };
  const [{ kind }] = await Promise.all([exchange(target, recordTime()), advanceSeconds(1)]);
  expect(kind).toBe("refused");
});

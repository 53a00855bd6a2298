import { beforeEach, expect, test, vi } from "vitest";
import { claimMarker } from "../../src/consumer/crash-marker.js";
import { doBookkeeping } from "../../src/consumer/bookkeeping.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

// The loop detects crash loops with bookkeeping records: a crash marker that is held during a run, and crash records.
beforeEach(() => void vi.useFakeTimers());

// An older server applies the HOLD policy to these records, so an expired lease leaves them in doubt, which blocks new claims.
// An ordinary event ID simulates that.
async function setupInDoubt() {
  const env = setupConsumer();
  env.server.consumer("orders", { hold: true });
  await env.claimElsewhere("dummy");
  await advanceSeconds(31);
  const state = () => env.server.lookup("orders", "dummy").state;
  expect(state()).toBe("IN_DOUBT");
  const event = { consumer: "orders", id: "dummy", digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  return { client: env.client, event, signal: new AbortController().signal, state };
}

test.each([true, false])(
  "a marker in doubt shows a crash only if its event's lease has expired too: %s",
  async (eventLeaseExpired) => {
    const { client, event, signal, state } = await setupInDoubt();
    const claiming = claimMarker(client, event, signal, eventLeaseExpired).then(async (marker) => {
      await marker?.release();
      return marker?.crashed;
    });
    const [crashed] = await Promise.all([claiming, advanceSeconds(1)]);
    expect([crashed, state()]).toEqual([eventLeaseExpired, "RELEASED"]);
  },
);

test("a crash record in doubt is still completed", async () => {
  const { client, event, signal, state } = await setupInDoubt();
  await Promise.all([doBookkeeping(client, event, { body: "1" }, signal), advanceSeconds(1)]);
  expect(state()).toBe("COMPLETED");
});

import { beforeEach, expect, test, vi } from "vitest";
import { claimMarker } from "../../src/consumer/crash-marker.js";
import { doBookkeeping } from "../../src/consumer/bookkeeping.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

// An earlier server applies HOLD to markers and verdicts. An ordinary event ID stands in for that.
async function inDoubt() {
  const r = rig();
  r.server.consumer("orders", { hold: true });
  await r.claimElsewhere("dummy");
  await elapse(31);
  const state = () => r.server.lookup("orders", "dummy").state;
  expect(state()).toBe("IN_DOUBT");
  const event = { consumer: "orders", id: "dummy", digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  return { client: r.client, event, signal: new AbortController().signal, state };
}

test.each([true, false])("a marker in doubt shows a crash only if its event's lease has expired too: %s", async (eventLapsed) => {
  const { client, event, signal, state } = await inDoubt();
  const claiming = claimMarker(client, event, signal, eventLapsed).then(async (marker) => {
    await marker?.release();
    return marker?.crashed;
  });
  const [crashed] = await Promise.all([claiming, elapse(1)]);
  expect([crashed, state()]).toEqual([eventLapsed, "RELEASED"]);
});

test("a verdict in doubt is recorded", async () => {
  const { client, event, signal, state } = await inDoubt();
  await Promise.all([doBookkeeping(client, event, { body: "1" }, signal), elapse(1)]);
  expect(state()).toBe("COMPLETED");
});

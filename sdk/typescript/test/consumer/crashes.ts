import { expect } from "vitest";
import { type Gate, type LoopCall, loopCallKey } from "../../src/api/progress.js";
import { withInbox } from "../../src/consumer.js";
import type { Recovery } from "../../src/index.js";
import { type Attempts, begin, decodeAttempts, type SideRows, sideRowKey } from "../../src/pg/attempts.js";
import type { ConnectionPool } from "../../src/pg/driver.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { advanceSeconds, type setupConsumer } from "./setup.js";

type Env = ReturnType<typeof setupConsumer>;

const anyCrashes: Gate = { crashesMax: 1000, restart: false, expectedAttempt: 0, failClosed: true };

/** Takes a grant as the loop does, and leaves its lease to expire without a report. */
async function crash(env: Env, id: string, recovery?: Recovery) {
  const call: LoopCall = { gate: anyCrashes, beforeClaim: () => undefined, found: undefined, failed: undefined };
  const event = { consumer: "orders", id, digests: [{ scheme: "length", value: Uint8Array.of(0) }] };
  const options = { recovery, [loopCallKey]: call };
  await Promise.all([env.client.do(event, () => Promise.reject(new Error("killed")), options).catch(() => undefined), advanceSeconds(0.01)]);
  expect(call.failed, "the event was granted").toBeDefined();
}

/** Leaves the events as if a worker had died `times` times while it handled them. */
export async function simulateCrashes(env: Env, times: number, ids: string[], recovery?: Recovery) {
  for (let n = 0; n < times; n++) {
    for (const id of ids) await crash(env, id, recovery);
    await advanceSeconds(31);
  }
}

/** The headers of a suspect that a worker of release 0.2.0 has parked, with the given lineage. Its last try is due. */
export const parkedSuspectCopy = (root: string) => ({
  headers: { "warifu-reason": "CRASHED", "warifu-identity": `id=a&copy=${root}.1&due=` },
});

/** An inbox in memory, for one event. Its handler calls `beforeEffect`, and then adds the message's ID to the effects. */
export function fakeInbox(env: Env, beforeEffect: () => unknown = () => undefined) {
  const state: { row?: Attempts | undefined; completed?: boolean } = {};
  const stored = () => state.row ?? decodeAttempts(0, "");
  const run = async (_pool: unknown, _event: unknown, handler: () => unknown) => {
    if (state.completed) return { decision: "DUPLICATE" };
    await handler();
    state.completed = true;
    return { decision: "GRANTED" };
  };
  const sideRow: SideRows = {
    update: (change) => Promise.resolve(void (state.row = change(stored(), 0) ?? state.row)),
    delete: () => Promise.resolve(void (state.row = undefined)),
  };
  const pool = { connect: () => Promise.resolve({ release: () => undefined }) } as unknown as ConnectionPool;
  const handler = withInbox({ run, [sideRowKey]: () => sideRow } as unknown as Inbox, pool, async ({ id }) => {
    await beforeEffect();
    env.effects.push(id);
  });
  const crashes = (times: number) => {
    for (let n = 0; n < times; n++) state.row = begin(stored(), anyCrashes, Date.now()).row;
  };
  return { handler, crashes, state };
}

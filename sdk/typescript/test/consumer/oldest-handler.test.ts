/** The first released `withService` expects a late result where later ones expect its promise. */

import { beforeEach, expect, test, vi } from "vitest";
import type { MessageHandler } from "../../src/consumer.js";
import { supervisorOf } from "../../src/consumer/supervisor.js";
import type { Grant } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { elapse, rig } from "./rig.js";

beforeEach(() => void vi.useFakeTimers());

test.each([
  ["returns", false, [{ body: "late" }]],
  ["throws", true, []],
])("it gets only the completion of an abandoned run that %s", async (_, throws, expected) => {
  const r = rig();
  const completions: unknown[] = [];
  const handle: MessageHandler["handle"] = async (call) => {
    const supervisor = supervisorOf(call);
    const work = async (_: AbortSignal, started: () => void) => {
      started();
      await sleep(20_000);
      if (throws) throw new Error("late");
      return { body: "late" };
    };
    const run = async (grant: Grant, lease: AbortSignal) => {
      await supervisor.admitGrant(grant, lease);
      return supervisor.supervise(lease, work, (completion) => Promise.resolve(void completions.push(completion)));
    };
    const error = await supervisor.adapt?.(r.client).do(call.event, run).catch((cause: unknown) => cause);
    return { outcome: "FAILED", error };
  };
  r.broker.send(["a"]);
  r.start({ handler: { retention: () => Promise.resolve(undefined), handle }, handlerTimeoutMs: 1000, maxAttempts: 1 });
  await elapse(60);
  expect(completions).toEqual(expected);
});

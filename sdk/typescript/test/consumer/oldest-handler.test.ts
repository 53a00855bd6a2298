/** The first released `withService` expects a late result where later ones expect its promise. */

import { beforeEach, expect, test, vi } from "vitest";
import type { MessageHandler } from "../../src/consumer.js";
import { supervisorOf } from "../../src/consumer/supervisor.js";
import type { Grant } from "../../src/index.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, setupConsumer } from "./setup.js";

beforeEach(() => void vi.useFakeTimers());

test.each([
  ["returns", false, [{ body: "late" }]],
  ["throws", true, []],
])(
  "a handler from the first release gets a late completion only from a successful run: the run %s",
  async (_, throws, expected) => {
    const env = setupConsumer();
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
      const error = await supervisor.adapt?.(env.client).do(call.event, run).catch((cause: unknown) => cause);
      return { outcome: "FAILED", error };
    };
    env.broker.send(["a"]);
    env.start({ handler: { retention: () => Promise.resolve(undefined), handle }, handlerTimeoutMs: 1000, maxAttempts: 1 });
    await advanceSeconds(60);
    expect(completions).toEqual(expected);
  },
);

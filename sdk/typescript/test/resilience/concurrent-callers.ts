/** Many concurrent callers of one event: one runs the handler, and the others get its result. */

import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { textOf, WarifuError } from "../../src/index.js";
import { soak } from "../soak.js";
import { event, newServer, runSimulated, second } from "./simulation.js";

/** The most calls per caller, on average. */
const roundsMax = 40;
/** The fewest claims per request, on average. Simultaneous claims are batched, up to 500 per request. */
const batchSizeMin = 50;

test("one of many concurrent callers runs the handler, and their claims are batched", async () => {
  const callers = soak(1000, 10_000);
  const server = newServer();
  const client = server.client();
  let ran = 0;
  let calls = 0;
  const caller = async (): Promise<string> => {
    for (;;) {
      calls++;
      let afterMs = 0;
      try {
        const result = await client.do(event("e"), async () => {
          ran++;
          await sleep(10 * second);
          return { body: "once" };
        });
        if ("stored" in result) return `${result.decision} ${textOf(result.stored)}`;
        if (result.decision !== "IN_PROGRESS") return result.decision;
        afterMs = result.retryAfterMs;
      } catch (error) {
        if (!(error instanceof WarifuError) || error.kind !== "OVERLOADED") throw error;
        afterMs = error.retryAfterMs;
      }
      await sleep(Math.max(afterMs, second));
    }
  };
  const outcomes = await runSimulated(() => Promise.all(Array.from({ length: callers }, caller)));
  expect(ran).toBe(1);
  expect(outcomes.filter((s) => s === "GRANTED once")).toHaveLength(1);
  expect(outcomes.filter((s) => s === "DUPLICATE once")).toHaveLength(callers - 1);
  expect(calls).toBeLessThanOrEqual(roundsMax * callers);
  const requests = server.requests("claim");
  expect(requests).toBeLessThanOrEqual(calls / batchSizeMin);
  expect(requests).toBeGreaterThanOrEqual(calls / 500);
});

test("waiting callers get the holder's result with one request each", async () => {
  const server = newServer();
  const client = server.client();
  let ran = 0;
  await runSimulated(async () => {
    const results = await Promise.all(
      Array.from({ length: 20 }, () =>
        client.do(event("e"), async () => {
          ran++;
          await sleep(10 * second);
          return { body: "once" };
        }, { waitMs: 20 * second }),
      ),
    );
    expect(results.map((r) => ("stored" in r ? textOf(r.stored) : r.decision))).toEqual(Array.from({ length: 20 }, () => "once"));
  });
  expect(ran).toBe(1);
  expect(server.requests("claim")).toBe(20);
});

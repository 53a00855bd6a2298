/** Many callers of one event: one runs it, all others get what it left. */

import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { textOf, WarifuError } from "../../src/index.js";
import { soak } from "../soak.js";
import { event, newServer, play, second } from "./play.js";

/** Bounds the calls by how often each caller asks. */
const roundsMax = 40;
/** Bounds the requests: callers of one moment travel together, up to 500. */
const requestsShare = 50;

test("of a crowd one runs, and requests stay few", async () => {
  const crowd = soak(1000, 10_000);
  const server = newServer();
  const client = server.client();
  let ran = 0;
  let asked = 0;
  const caller = async (): Promise<string> => {
    for (;;) {
      asked++;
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
  const said = await play(() => Promise.all(Array.from({ length: crowd }, caller)));
  expect(ran).toBe(1);
  expect(said.filter((s) => s === "GRANTED once")).toHaveLength(1);
  expect(said.filter((s) => s === "DUPLICATE once")).toHaveLength(crowd - 1);
  expect(asked).toBeLessThanOrEqual(roundsMax * crowd);
  const requests = server.requests("claim");
  expect(requests).toBeLessThanOrEqual(asked / requestsShare);
  expect(requests).toBeGreaterThanOrEqual(asked / 500);
});

test("who may wait gets the holder's result without asking again", async () => {
  const server = newServer();
  const client = server.client();
  let ran = 0;
  await play(async () => {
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

/** Steps on a real server. */

import { afterAll, beforeAll, expect, test } from "vitest";
import { createClient } from "../../src/index.js";
import { realServer } from "../testing/subject.js";
import { waitUntil } from "../time.js";
import { runCase, vectors } from "./cases.js";
import { replayManySteps } from "./many.js";

let real: Awaited<ReturnType<typeof realServer>>;
beforeAll(async () => void (real = await realServer()));
afterAll(() => real.server.stop());

const client = () => createClient({ url: real.server.url, apiKey: real.server.apiKey });

test.concurrent.each(vectors.cases.map((c, i) => ({ ...c, consumer: `checkout-${i}` })))("$name", async (c) => {
  const subject = real.subject();
  await runCase(c, {
    consumer: c.consumer,
    client,
    declare: (policy) => subject.declare(c.consumer, { ...policy, leaseMs: 5000 }),
    expireLease: () => waitUntil(async () => {
      const { record } = await subject.rpc.lookup({ consumer: c.consumer, eventId: "order" });
      return Number(record?.leaseUntil?.seconds ?? 0n) + 1 <= Date.now() / 1000;
    }, 100),
  });
});

test("concurrent steps of concurrent events are replayed", async () => {
  expect(await replayManySteps(client)).toBe(1200);
});

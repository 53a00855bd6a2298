/**
 * Times events with steps against the same effects as nested `do` calls, in alternating rounds.
 *
 *     WARIFU_BINARY=PATH node steps.mjs [ROUNDS] [WINDOW_MS]
 *
 * It starts a server with the embedded store, and prints the medians as lines of JSON. Build this package first.
 */

import process from "node:process";
import { createClient, step } from "@warifu/client";
import { startDev } from "@warifu/client/testing/dev";

const [rounds = 3, windowMs = 1000] = process.argv.slice(2).map(Number);
const result = "x".repeat(198); // 200 bytes as JSON

const steps = (count) => (client, id) =>
  client.do({ consumer: "bench", id }, async (grant) => {
    for (let i = 0; i < count; i++) await step(grant, `step-${i}`, () => result);
  });

const nested = (client, id) =>
  client.do({ consumer: "bench", id }, async () => {
    for (let i = 0; i < 3; i++) await client.do({ consumer: `bench-${i}`, id }, () => ({ body: JSON.stringify(result) }));
  });

async function measure(client, callers, deliver) {
  const [before, startedAt] = [process.cpuUsage(), performance.now()];
  let events = 0;
  const call = async () => {
    for (; performance.now() - startedAt < windowMs; events++) {
      const { decision } = await deliver(client, crypto.randomUUID());
      if (decision !== "GRANTED") throw new Error(decision);
    }
  };
  await Promise.all(Array.from({ length: callers }, call));
  const { user, system } = process.cpuUsage(before);
  return { rate: (1000 * events) / (performance.now() - startedAt), cpuUs: (user + system) / events };
}

const median = (values) => Math.round(values.toSorted((a, b) => a - b)[values.length >> 1]);
const cases = Object.entries({ nested, "3 steps": steps(3), "10 steps": steps(10), "100 steps": steps(100) });

await using server = await startDev();
for (const callers of [1, 64]) {
  await using client = createClient({ url: server.url, apiKey: server.apiKey });
  const samples = cases.map(() => []);
  for (let round = 0; round <= rounds; round++) {
    for (const [i, [, deliver]] of cases.entries()) samples[i].push(await measure(client, callers, deliver));
  }
  for (const [i, [name]] of cases.entries()) {
    const warm = samples[i].slice(1);
    const medians = { events_per_s: median(warm.map((s) => s.rate)), client_cpu_us: median(warm.map((s) => s.cpuUs)) };
    console.log(JSON.stringify({ name, callers, ...medians }));
  }
}

/**
 * The Node side of the SDK throughput benchmark. Each caller claims new events in a loop.
 *
 *     node claims.mjs warifu|redis ADDRESS API_KEY CALLERS WARM_MS WINDOW_MS
 *
 * It prints "counting" after the warm-up, and then the results as one line of JSON. Build this package first.
 */

import process from "node:process";

const keepMs = 48 * 3_600_000; // Warifu's default retention

const sides = {
  async warifu(url, apiKey) {
    const { createClient } = await import("@warifu/client");
    const client = createClient({ url, apiKey });
    const value = new Uint8Array(32).fill(7);
    return {
      async claim(id) {
        const { decision } = await client.claim({ consumer: "bench", id, digests: [{ scheme: "raw-sha256/v1", value }] });
        if (decision !== "GRANTED") throw new Error(`${id}: ${decision}`);
      },
      end: () => client.close(),
    };
  },
  async redis(address) {
    const { Redis } = await import("ioredis");
    const [host, port] = address.split(":");
    const redis = new Redis({ host, port: Number(port), lazyConnect: true });
    await redis.connect();
    return {
      async claim(id) {
        if ((await redis.set(id, "1", "PX", keepMs, "NX")) !== "OK") throw new Error(`${id}: known already`);
      },
      end: () => redis.quit(),
    };
  },
};

const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

const [name, address, apiKey, callers, warmMs, windowMs] = process.argv.slice(2);
const side = await sides[name](address, apiKey);
const prefix = crypto.randomUUID().replaceAll("-", "").slice(0, 24);
let made = 0;
let phase = "warming";
const tookMs = [];

async function call() {
  while (phase !== "over") {
    const began = performance.now();
    await side.claim(`${prefix}-${String(made++).padStart(8, "0")}`);
    if (phase === "counting") tookMs.push(performance.now() - began);
  }
}

const all = Promise.all(Array.from({ length: Number(callers) }, call));
await Promise.race([all, pause(Number(warmMs))]);
console.log("counting");
const before = process.cpuUsage();
const began = performance.now();
phase = "counting";
await Promise.race([all, pause(Number(windowMs))]);
phase = "over";
const seconds = (performance.now() - began) / 1000;
const { user, system } = process.cpuUsage(before);
const ops = tookMs.length;
await all;
await side.end();
tookMs.sort((a, b) => a - b);
const at = (share) => (tookMs[Math.floor(tookMs.length * share)] ?? 0) * 1000;
console.log(JSON.stringify({ ops, seconds, p50_us: at(0.5), p99_us: at(0.99), client_cpu_s: (user + system) / 1e6 }));

/**
 * Compares the batch calls with what they replace, for events with digests and 10% duplicates.
 *
 *     node batches.mjs inbox POSTGRES_URL [EVENTS [SIZES]]    runBatch, against its effect with ON CONFLICT DO NOTHING alone
 *     node batches.mjs do WARIFU_BINARY [EVENTS [SIZES]]      doBatch, against concurrent calls of do
 *
 * Each figure is the median of five pairs of runs with EVENTS events (default: 20,000), for each of the batch SIZES
 * (default: 10,500,5000). The inbox benchmark creates and drops a schema. It reports PostgreSQL's CPU time if the server runs
 * on this Linux machine. Build this package first.
 */

import { randomBytes, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import process from "node:process";
import { createClient } from "@warifu/client";
import { createInbox } from "@warifu/client/pg";
import { startDev } from "@warifu/client/testing/dev";
import pg from "pg";

const pairs = 5;

const benchmarks = {
  async inbox(connectionString) {
    const schema = `bench_${randomBytes(8).toString("hex")}`;
    const pool = new pg.Pool({ connectionString, max: 1, idleTimeoutMillis: 0, options: `-c search_path=${schema}` });
    const inbox = createInbox({ redeliveryWindowMs: 3_600_000 });
    await pool.query(`CREATE SCHEMA ${schema}; ${inbox.ddl()}; CREATE TABLE ledger (id TEXT PRIMARY KEY, account TEXT, amount BIGINT)`);
    const { pid } = (await pool.query("SELECT pg_backend_pid() AS pid")).rows[0];
    const insert = (db, events, suffix = "") => db.query(
      `INSERT INTO ledger SELECT * FROM unnest($1::TEXT[], $2::TEXT[], $3::BIGINT[]) ${suffix}`,
      [events.map((e) => e.id), events.map((e) => e.account), events.map((e) => e.amount)],
    );
    return {
      reset: () => pool.query("TRUNCATE ledger, warifu_inbox"),
      serverCpuMs: () => cpuMsOf(pid),
      sides: {
        plain: (events) => insert(pool, events, "ON CONFLICT DO NOTHING"),
        runBatch: async (events) => mustAccept(await inbox.runBatch(pool, events, async (items, tx) => {
          await insert(tx, items.map((item) => item.event));
          for (const item of items) item.complete();
        })),
      },
      end: () => pool.query(`DROP SCHEMA ${schema} CASCADE`).then(() => pool.end()),
    };
  },
  async do(binary) {
    const server = await startDev({ binary });
    const client = createClient({ url: server.url, apiKey: server.apiKey });
    return {
      sides: {
        do: async (events) => mustAccept(await Promise.all(events.map((event) => client.do(event, () => undefined)))),
        doBatch: async (events) => mustAccept(await client.doBatch(events, (items) => items.forEach((item) => item.complete()))),
      },
      end: () => client.close().then(() => server.stop()),
    };
  },
};

function mustAccept(results) {
  const refused = results.find((result) => !result.accepted);
  if (refused) throw new Error(`an event got ${refused.decision}`, { cause: refused.error });
}

function cpuMsOf(pid) {
  try {
    return Number(readFileSync(`/proc/${pid}/schedstat`, "utf8").split(" ")[0]) / 1e6;
  } catch {
    return NaN;
  }
}

/** Every tenth event of a batch is a redelivery from the batch before it. */
function newBatches(size, count) {
  const newEvent = (i) => {
    const digests = [{ scheme: "raw-sha256/v1", value: new Uint8Array(randomBytes(32)) }];
    return { consumer: "ledger", id: randomUUID(), digests, account: `account-${i}`, amount: i };
  };
  const batches = [];
  for (let n = 0; n < count; n++) {
    batches.push(Array.from({ length: size }, (_, i) => (n > 0 && i % 10 === 9 ? batches[n - 1][i - 1] : newEvent(i))));
  }
  return batches;
}

/** Returns microseconds per event. The first batch has no duplicates, so it is not timed. */
async function measure(benchmark, send, size, events) {
  const [first, ...batches] = newBatches(size, Math.ceil(events / size) + 1);
  await benchmark.reset?.();
  await send(first);
  const [cpu, serverMs, startMs] = [process.cpuUsage(), benchmark.serverCpuMs?.(), performance.now()];
  for (const batch of batches) await send(batch);
  const wallMs = performance.now() - startMs;
  const { user, system } = process.cpuUsage(cpu);
  const perEvent = (ms) => (1000 * ms) / (batches.length * size);
  const server = perEvent(benchmark.serverCpuMs?.() - serverMs);
  return { wall: perEvent(wallMs), client: perEvent((user + system) / 1000), server };
}

const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

const [name, target, events = 20_000, sizes = "10,500,5000"] = process.argv.slice(2);
const benchmark = await benchmarks[name](target);
try {
  const sides = Object.entries(benchmark.sides);
  for (const [, send] of sides) await measure(benchmark, send, 500, events); // warms up the compiler
  for (const size of sizes.split(",").map(Number)) {
    const samples = sides.map(() => []);
    for (let pair = 0; pair < pairs; pair++) {
      const order = pair % 2 === 0 ? [0, 1] : [1, 0];
      for (const side of order) samples[side].push(await measure(benchmark, sides[side][1], size, events));
    }
    const ratios = samples[0].map(({ wall }, pair) => wall / samples[1][pair].wall);
    console.log(`batches of ${size}: ${median(ratios).toFixed(2)} times the rate (${ratios.map((r) => r.toFixed(2)).join(" ")})`);
    for (const [side, [label]] of sides.entries()) {
      const [wall, client, server] = ["wall", "client", "server"].map((field) => median(samples[side].map((s) => s[field])));
      const serverCpu = Number.isNaN(server) ? "" : `, server ${server.toFixed(1)} µs`;
      console.log(`  ${label}: ${Math.round(1e6 / wall)} events/s; CPU per event: client ${client.toFixed(1)} µs${serverCpu}`);
    }
  }
} finally {
  await benchmark.end();
}

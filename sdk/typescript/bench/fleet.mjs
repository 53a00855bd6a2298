/**
 * The fleet workload of loadtest/bench, from Node: callers send each event through one of many clients.
 *
 * It reads a job as JSON from standard input, and prints the results as JSON. A PostgreSQL address selects the plain
 * table, with the statements of loadtest/peers. Build this package first.
 */

import { createHash, randomBytes, randomUUID } from "node:crypto";
import process from "node:process";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const job = await json(process.stdin);
const { Clients, Consumers, Duplicates } = job.Workload;

const handle = () => new TextEncoder().encode(randomBytes(100).toString("hex"));
const pick = (list) => list[Math.floor(Math.random() * list.length)];

/** Turns a refused claim into latency, as the Go clients do. */
async function retryRefused(call) {
  for (let tries = 1; ; tries++) {
    try {
      return await call();
    } catch (error) {
      if (tries === 20 || !["QUOTA_EXCEEDED", "OVERLOADED"].includes(error.kind)) throw error;
    }
    await sleep(50);
  }
}

/** Each backend returns clients, whose `deliver` reports whether the handler ran. */
async function warifuClients() {
  const { createClient } = await import("@warifu/client");
  return Array.from({ length: Clients }, (_, i) => {
    const client = createClient({ url: job.Address, apiKey: job.TenantKeys[i % job.TenantKeys.length] });
    return {
      async deliver(consumer, id, value) {
        const digests = [{ scheme: "jcs-sha256/order.v2", value }];
        const { decision } = await retryRefused(() => client.do({ consumer, id, digests }, () => ({ body: handle() })));
        if (decision !== "GRANTED" && decision !== "DUPLICATE") throw new Error(`${id}: ${decision}`);
        return decision === "GRANTED";
      },
      close: () => client.close(),
    };
  });
}

async function plainTableClients() {
  const { default: pg } = await import("pg");
  const pool = new pg.Pool({ connectionString: job.Address, max: 64 });
  const claim = `INSERT INTO plain_events (consumer, id, digest, done, expires)
    VALUES ($1, $2, $3, false, now() + INTERVAL '48 hours') ON CONFLICT DO NOTHING`;
  const complete = "UPDATE plain_events SET done = true, result = $3 WHERE consumer = $1 AND id = $2";
  const read = "SELECT result FROM plain_events WHERE consumer = $1 AND id = $2";
  async function deliver(consumer, id, digest) {
    const isNew = (await pool.query({ name: "claim", text: claim, values: [consumer, id, digest] })).rowCount === 1;
    if (isNew) await pool.query({ name: "complete", text: complete, values: [consumer, id, handle()] });
    else await pool.query({ name: "read", text: read, values: [consumer, id] });
    return isNew;
  }
  return [{ deliver, close: () => pool.end() }];
}

const clients = await (job.Address.startsWith("postgres") ? plainTableClients() : warifuClients());
const consumers = Array.from({ length: Consumers }, (_, i) => `inventory${i || ""}`);
const latenciesMs = [];
const endAt = performance.now() + job.Seconds * 1000;
let events = 0;

async function call() {
  let last;
  for (let startedAt = performance.now(); startedAt < endAt; startedAt = performance.now()) {
    const isNew = !last || Math.random() >= Duplicates;
    if (isNew) last = { client: pick(clients), consumer: pick(consumers), id: randomUUID() };
    const ran = await last.client.deliver(last.consumer, last.id, createHash("sha256").update(last.id).digest());
    if (ran !== isNew) throw new Error(isNew ? `${last.id} did not run` : `${last.id} ran again`);
    if (isNew) events++;
    latenciesMs.push(performance.now() - startedAt);
  }
}

await Promise.all(Array.from({ length: job.Callers }, call));
await Promise.all(clients.map((client) => client.close()));
latenciesMs.sort((a, b) => a - b);
const quantileUs = (fraction) => latenciesMs[Math.floor(latenciesMs.length * fraction)] * 1000;
const extra = { claims_made: events, completions_made: events };
console.log(JSON.stringify({ p50_us: quantileUs(0.5), p99_us: quantileUs(0.99), extra }));

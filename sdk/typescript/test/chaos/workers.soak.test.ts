/** Real workers against real servers on PostgreSQL, with random kills and network faults. */

import type { ChildProcess } from "node:child_process";
import { mkdtemp, readFile, rm, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { root } from "../built.js";
import { bundleForNode } from "../bundle.js";
import fc from "../fast-check.js";
import { type Database, openDatabase } from "../pg/postgres.js";
import { seed } from "../seed.js";
import { judge, timeline } from "./judge.js";
import { type Entry, type Life, newLedger, type Payload, retryPeriodMs } from "./ledger.js";
import { Network } from "./network.js";
import { Queue, type Request } from "./queue.js";
import { Cluster, start, stop } from "./site.js";

const faultsMs = Number(process.env["WARIFU_SOAK_SECONDS"] ?? 600) * 1000;
const streams = process.env["WARIFU_SOAK_STREAMS"] !== "false";
const eventGapMs = 50;
const faultGapMs = 12_000;
/** How long the events may take after the last fault. */
const settleMs = 5 * retryPeriodMs;

/** Returns a sequence of numbers in [0,1) that the run's seed fixes. */
async function randomSequence(offset: number): Promise<() => number> {
  const values = await fc.sample(fc.noBias(fc.nat(999_999)), { seed: seed + offset, numRuns: 200_000 });
  let n = 0;
  return () => (values[n++ % values.length] ?? 0) / 1e6;
}

// The ledger records every event, run and fault. `judge` checks it for lost or repeated effects, order, progress and shutdowns.
// The consumer "regrant" runs an event again after an expired lease, and "hold" leaves it in doubt for an operator.
const ledger = newLedger();
const queues = { hold: new Queue(ledger), regrant: new Queue(ledger) };

class Worker {
  #child: ChildProcess | undefined;
  #life: Life | undefined;
  #restarts = Promise.resolve();

  constructor(
    readonly host: string,
    readonly consumer: Payload["consumer"],
    readonly network: Network,
    private readonly place: { folder: string; key: string },
  ) {}

  start(): void {
    const { folder, key } = this.place;
    const [name, queue] = [`${this.host}-${ledger.lives.size}`, queues[this.consumer]];
    const command = [process.execPath, join(folder, "worker.mjs"), name, this.consumer, join(folder, "ledger")];
    const child = start(join(folder, `${name}.log`), command, { WARIFU_URL: this.network.url, WARIFU_API_KEY: key }, true);
    const life: Life = { host: this.host };
    ledger.lives.set(name, life);
    child.on("message", (request: Request) => life.exited ?? child.send(queue.serve(name, request), () => undefined));
    child.on("exit", () => {
      life.exited = Date.now();
      queue.revoke(name);
    });
    [this.#child, this.#life] = [child, life];
  }

  async stop(signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    if (this.#life && signal === "SIGTERM") this.#life.stopRequestedAt = Date.now();
    if (this.#child) await stop(this.#child, signal);
  }

  restart(signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    return (this.#restarts = this.#restarts.then(() => this.stop(signal)).then(() => this.start()));
  }
}

/** Sends random events: 30% have an order key, 2% fail, about 2% are slow, and about 20% are delivered twice. */
async function produce(untilMs: number): Promise<void> {
  const random = await randomSequence(0);
  const toRedeliver: Payload[] = [];
  for (let n = 0; Date.now() < untilMs; n++) {
    const consumer = random() < 0.5 ? "hold" : "regrant";
    const key = random() < 0.3 ? `${consumer}-${Math.floor(random() * 50)}` : "";
    const failure = (["always", "after its effect", "before its effect", "before its effect"] as const)[Math.floor(random() * 200)];
    const workMs = random() < 0.02 && failure === undefined ? 20_000 * random() : 300 * random();
    const event: Payload = { id: `e${n}`, consumer, key, workMs, failure };
    ledger.events.push(event);
    queues[consumer].send(event);
    if (random() < 0.2 && failure !== "always") toRedeliver.push(event);
    for (const duplicate of random() < 0.1 ? toRedeliver.splice(0) : []) queues[duplicate.consumer].send(duplicate);
    await sleep(eventGapMs);
  }
}

/** Applies a fault and records its time span. A `survivable` fault excuses no repeated effect. */
async function recordFault(name: string, host: string | undefined, survivable: boolean, apply: () => unknown): Promise<void> {
  const from = Date.now();
  await apply();
  ledger.faults.push({ name, host, survivable, from, to: Date.now() });
}

function workerFaults({ host, network }: Worker, ms: number): (() => Promise<void>)[] {
  const drop = (what: "all" | "responses") => () =>
    recordFault(`dropped traffic (${what})`, host, false, async () => {
      network.dropping[what]++;
      await sleep(ms);
      network.dropping[what]--;
    });
  return [
    drop("all"),
    drop("responses"),
    drop("responses"),
    () => recordFault("reset connections", host, true, () => network.reset()),
    () => recordFault("silent connections", host, true, () => network.silence()),
  ];
}

/** At most one fault at a time hits a server. */
async function serverFault(cluster: Cluster, n: number, kind: "SIGKILL" | "SIGTERM" | "SIGSTOP", ms: number): Promise<void> {
  const server = cluster.servers[n];
  if (server?.ready !== true) return;
  await recordFault(`${kind} for server ${n}`, undefined, true, async () => {
    if (kind === "SIGSTOP") {
      server.child.kill(kind);
      await sleep(1000); // until the balancer's health check fails
      server.ready = false;
      await sleep(ms);
      server.ready = server.child.kill("SIGCONT");
      return;
    }
    server.ready = false;
    await stop(server.child, kind);
    await cluster.startServer(n);
  });
}

async function injectFaults(cluster: Cluster, database: Database, workers: Worker[], untilMs: number): Promise<void> {
  const random = await randomSequence(1);
  const pick = <T>(from: T[]) => from[Math.floor(random() * from.length)] as T;
  const running: Promise<unknown>[] = [];
  const cutDatabase = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
  let worker = pick(workers);
  while (Date.now() < untilMs) {
    if (random() < 0.6) worker = pick(workers); // otherwise two faults hit the same worker
    const [target, ms, n] = [worker, 1000 + 44_000 * random(), pick([0, 1])];
    const faults = [
      ...workerFaults(target, ms),
      ...(["SIGKILL", "SIGTERM"] as const).map((signal) => () => target.restart(signal)),
      () => serverFault(cluster, n, pick(["SIGKILL", "SIGTERM", "SIGSTOP"]), ms),
      () => (random() < 0.3 ? recordFault(
        "cut database connections", undefined, true, () => database.schema(cutDatabase),
      ) : target.restart("SIGKILL")),
    ];
    running.push(pick(faults)());
    await sleep(2 * faultGapMs * random());
  }
  await Promise.all(running);
}

/** Waits until only the messages of events in doubt are left, and records what is left. */
async function waitForQueuesToDrain(cluster: Cluster): Promise<void> {
  const until = Date.now() + settleMs;
  for (let quiet = 0; quiet < 2 && Date.now() < until; ) {
    await sleep(retryPeriodMs / 3); // twice this exceeds the time that a worker has to report its outcomes
    const list = ["claims", "list", "--state", "IN_DOUBT", "--limit", "0"];
    const claims = await cluster.cli<{ eventId: string; fence: string; grantedAt: string }[]>(...list);
    const doubts = claims.map(({ eventId, fence, grantedAt }) => ({ id: eventId, fence, grantedAt: Date.parse(grantedAt) }));
    const queued = Object.values(queues).flatMap(({ messages }) => [...messages.values()].map(({ payload }) => payload.id));
    ledger.doubts.splice(0, Infinity, ...doubts);
    ledger.queued.splice(0, Infinity, ...queued);
    quiet = queued.every((id) => doubts.some((d) => d.id === id)) ? quiet + 1 : 0;
  }
}

test("workers keep the invariants under random faults", { timeout: faultsMs + 2 * settleMs }, async () => {
  const folder = await mkdtemp(join(tmpdir(), "warifu-soak-"));
  const database = await openDatabase();
  onTestFinished(() => database.stop());
  const cluster = new Cluster(database.url, folder, streams);
  onTestFinished(() => cluster.close());
  await Promise.all([cluster.install(), bundleForNode(new URL("worker.ts", import.meta.url), join(folder, "worker.mjs"))]);
  await symlink(join(root, "node_modules"), join(folder, "node_modules")); // the bundle omits `ws`
  const workers: Worker[] = [];
  for (const consumer of ["hold", "hold", "regrant", "regrant"] as const) {
    const network = await new Network(cluster.ports).start();
    const worker = new Worker(`${consumer}${workers.length}`, consumer, network, { folder, key: cluster.key });
    onTestFinished(() => worker.stop("SIGKILL").then(() => network.close()));
    worker.start();
    workers.push(worker);
  }

  const until = Date.now() + faultsMs;
  await Promise.all([produce(until), injectFaults(cluster, database, workers, until)]);
  await waitForQueuesToDrain(cluster);

  const lines = (await readFile(join(folder, "ledger"), "utf8")).trim().split("\n");
  for (const line of lines) ledger.entries.push(JSON.parse(line) as Entry);
  const { violations, people } = judge(ledger);
  const restarts = ledger.lives.size - workers.length;
  const upgrades = workers.reduce((n, { network }) => n + network.upgrades, 0);
  console.log({ events: ledger.events.length, faults: ledger.faults.length, restarts, people, upgrades });
  const report = violations.slice(0, 5).map(({ rule, subject }) => `${rule}: ${subject}\n${timeline(ledger, subject)}`);
  expect(violations, `the logs are in ${folder}\n${report.join("\n\n")}`).toEqual([]);
  expect(upgrades > 0, "the workers used streams").toBe(streams);
  await Promise.all([...workers.map((worker) => worker.stop("SIGKILL")), cluster.close()]);
  await rm(folder, { recursive: true });
});

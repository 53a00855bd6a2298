/** Two servers on one PostgreSQL database, and their supervised processes. */

import { type ChildProcess, execFile, spawn, type SpawnOptions } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import process from "node:process";
import { promisify } from "node:util";
import { listen } from "../listen.js";
import { programOf } from "../programs.js";
import { waitUntil } from "../time.js";

const binary = process.env["WARIFU_BINARY"] ?? programOf("warifu");
/** A supervisor's time between SIGTERM and SIGKILL. */
const stopTimeoutMs = 30_000;

/** Starts a process that writes to a log file, and has a channel to this one if `ipc` is set. */
export function start(log: string, [command = "", ...args]: string[], env: SpawnOptions["env"], ipc = false): ChildProcess {
  const output = openSync(log, "a");
  const child = spawn(command, args, { env, stdio: ["ignore", output, output, ...(ipc ? ["ipc" as const] : [])] });
  closeSync(output);
  return child;
}

export async function stop(child: ChildProcess, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const timer = setTimeout(() => child.kill("SIGKILL"), stopTimeoutMs);
  const exited = once(child, "exit");
  child.kill(signal);
  await exited;
  clearTimeout(timer);
}

export interface Server {
  readonly child: ChildProcess;
  readonly port: number;
  ready: boolean;
}

export class Cluster {
  readonly servers: Server[] = [];
  /** The tenant's key. */
  key = "";

  constructor(
    private readonly store: string,
    private readonly folder: string,
    private readonly streams: boolean,
  ) {}

  readonly ports = (): number[] => this.servers.filter(({ ready }) => ready).map(({ port }) => port);

  async install(): Promise<void> {
    await this.#run(["migrate", "up", "--store", this.store]);
    this.key = (await this.cli<{ key: string }>("keys", "bootstrap", "--store", this.store)).key;
    await Promise.all([this.startServer(0), this.startServer(1)]);
    const change = ["--tenant", "shop", "--reason", "test"];
    await this.cli("tenants", "create", "shop", "--reason", "test");
    await this.cli("consumers", "put", "hold", "--on-lease-loss", "HOLD", "--yes", ...change);
    this.key = (await this.cli<{ secret: string }>("keys", "create", "--scope", "claim,read", ...change)).secret;
  }

  async startServer(n: number): Promise<void> {
    const probe = createServer();
    const port = await listen(probe);
    await once(probe.close(), "close");
    const flags = ["--store", this.store, "--listen", `127.0.0.1:${port}`, "--metrics-listen", "127.0.0.1:0", "--drain-delay", "0s"];
    const env = { WARIFU_STREAMS: String(this.streams) };
    const server = { child: start(join(this.folder, `server-${n}.log`), [binary, "serve", ...flags], env), port, ready: false };
    this.servers[n] = server;
    const isReady = () => fetch(`http://127.0.0.1:${port}/readyz`).then(({ ok }) => ok, () => false);
    await waitUntil(async () => server.child.exitCode !== null || (server.ready = await isReady()), 50);
    if (!server.ready) await this.startServer(n); // a fault hit its start, so the supervisor tries again
  }

  async cli<T>(...args: string[]): Promise<T> {
    return JSON.parse(await this.#run([...args, "-o", "json"])) as T;
  }

  async close(): Promise<void> {
    await Promise.all(this.servers.map(({ child }) => stop(child, "SIGKILL")));
  }

  async #run(args: string[]): Promise<string> {
    const [port] = this.ports();
    const env = { HOME: this.folder, ...(port !== undefined && { WARIFU_URL: `http://127.0.0.1:${port}`, WARIFU_API_KEY: this.key }) };
    return (await promisify(execFile)(binary, args, { env, maxBuffer: 64 << 20 })).stdout;
  }
}

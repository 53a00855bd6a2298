/** A production-like installation: `warifu init`, two servers on PostgreSQL, a balancer and Prometheus. */

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { request } from "node:http";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { promisify } from "node:util";
import { vi } from "vitest";
import { listen, startHttp } from "../../../../../sdk/typescript/test/listen";
import { openDatabase } from "../../../../../sdk/typescript/test/pg/postgres";
import { hangTimeoutMs } from "../../../../../sdk/typescript/test/time";

const root = join(import.meta.dirname, "../../../../..");
const program = process.env["WARIFU_BINARY"] ?? "warifu";
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("WARIFU_")));

export interface Sample {
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

async function freeAddress(): Promise<string> {
  const server = createServer();
  const port = await listen(server);
  await once(server.close(), "close");
  return `127.0.0.1:${port}`;
}

export class Installation {
  /** The balancer, which sends each request to the next server. */
  url = "";
  readonly #processes: ChildProcess[] = [];
  readonly #cleanups: (() => Promise<void>)[] = [];
  readonly #metricsAddresses: string[] = [];
  #prometheus = "";

  private constructor(readonly folder: string) {}

  static async create(): Promise<Installation> {
    return new Installation(await mkdtemp(join(tmpdir(), "warifu-installation-")));
  }

  /** Sets up an empty database with one tenant, and starts the servers. */
  async start(tenant: string, serverFlags: (publicUrl: string) => string[]): Promise<void> {
    const database = await openDatabase();
    this.#cleanups.push(() => database.stop());
    await this.warifu(["init", "--store", database.url, "--tenant", tenant]);
    const addresses: string[] = [];
    await this.#startBalancer(addresses);
    for (let i = 0; i < 2; i++) {
      const [api, metrics] = [await freeAddress(), await freeAddress()];
      const flags = ["--config", "warifu.yaml", "--listen", api, "--metrics-listen", metrics, "--drain-delay", "0s"];
      await this.#spawn(program, ["serve", ...flags, ...serverFlags(this.url)], `http://${api}/readyz`);
      addresses.push(api);
      this.#metricsAddresses.push(metrics);
    }
  }

  async #startBalancer(addresses: readonly string[]): Promise<void> {
    let turn = 0;
    const balancer = await startHttp((incoming, reply) => {
      const target = `http://${addresses[turn++ % addresses.length] ?? ""}${incoming.url ?? ""}`;
      const outgoing = request(target, { method: incoming.method, headers: incoming.headers }, (response) =>
        response.pipe(reply.writeHead(response.statusCode ?? 502, response.headers)),
      );
      incoming.pipe(outgoing.on("error", () => reply.destroy()));
    });
    this.url = balancer.url;
    this.#cleanups.push(() => balancer.close());
  }

  /** Scrapes the servers with the shipped rules, and each team's metrics with the key in TEAM.read.key. */
  async startPrometheus(teams: readonly string[]): Promise<void> {
    const teamJob = (team: string): object => ({
      job_name: `team-${team}`,
      metrics_path: "/v1/metrics",
      authorization: { credentials_file: `${team}.read.key` },
      static_configs: [{ targets: [new URL(this.url).host] }],
    });
    const config = {
      global: { scrape_interval: "2s", evaluation_interval: "2s" },
      rule_files: [join(root, "deploy/observability/prometheus/warifu.rules.yaml")],
      scrape_configs: [{ job_name: "warifu", static_configs: [{ targets: this.#metricsAddresses }] }, ...teams.map(teamJob)],
    };
    await writeFile(this.path("prometheus.yml"), JSON.stringify(config));
    const address = await freeAddress();
    this.#prometheus = `http://${address}`;
    await this.#spawn(join(root, ".tools/bin/prometheus"), [`--web.listen-address=${address}`], `${this.#prometheus}/-/ready`);
  }

  async #spawn(command: string, args: readonly string[], readyUrl: string): Promise<void> {
    const child = spawn(command, args, { cwd: this.folder, env, stdio: ["ignore", "ignore", "pipe"] });
    let log = "";
    child.stderr.setEncoding("utf8").on("data", (more: string) => (log = (log + more).slice(-4000)));
    await once(child, "spawn");
    this.#processes.push(child);
    const ready = (): Promise<boolean> => fetch(readyUrl).then((response) => response.ok);
    await vi.waitUntil(() => child.exitCode !== null || ready().catch(() => false), { timeout: hangTimeoutMs });
    if (child.exitCode !== null) throw new Error(`${command} exited: ${log}`);
  }

  path(name: string): string {
    return join(this.folder, name);
  }

  /** Runs a command with the key in a file, and returns its output. */
  async warifu(args: readonly string[], keyFile = "admin.key"): Promise<string> {
    const options = { cwd: this.folder, env: { ...env, WARIFU_URL: this.url, WARIFU_API_KEY_FILE: keyFile } };
    return (await promisify(execFile)(program, args, options)).stdout;
  }

  async query(expression: string): Promise<Sample[]> {
    const response = await fetch(`${this.#prometheus}/api/v1/query?query=${encodeURIComponent(expression)}`);
    const { data } = (await response.json()) as { data: { result: { metric: Sample["labels"]; value: [number, string] }[] } };
    return data.result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
  }

  async stop(): Promise<void> {
    const running = this.#processes.filter((child) => child.exitCode === null && child.signalCode === null);
    await Promise.all(running.map((child) => (child.kill(), once(child, "close"))));
    for (const cleanup of this.#cleanups.reverse()) await cleanup();
    await rm(this.folder, { recursive: true, force: true });
  }
}

/** An empty PostgreSQL database for one test file, removed afterwards. */

import type { ChildProcess } from "node:child_process";
import { execFile, spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, readdir, rename, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import pg from "pg";

const run = promisify(execFile);

/** The oldest PostgreSQL version that the project supports. */
const versionMin = 15;
/** Where Debian puts the programs of each version; they are not in PATH there. */
const installed = "/usr/lib/postgresql";
const cache = fileURLToPath(new URL("../../node_modules/.cache/warifu/", import.meta.url));
/** The superuser, who logs in without a password, and the name of the database. */
const role = "postgres";

/** Ports are chosen below the kernel's ephemeral range, so that a client cannot connect to itself. */
const portMin = 12_000;
const portMax = 32_000;
const portTries = 20;

/** False for the older versions of pg in test/versions. */
export const reportsStatus = "getTransactionStatus" in pg.Client.prototype;

/** A database that the caller owns until `stop`. */
export interface Database {
  readonly url: string;
  /** Creates a schema, runs `statements` in it, and returns connection settings that use it. */
  schema(statements: string): Promise<SchemaConnection>;
  stop(): Promise<void>;
}

/** Connection settings for one schema, which can be passed to another process. */
export interface SchemaConnection {
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly password: string;
  readonly database: string;
  /** Session settings, in the server's command-line syntax. */
  readonly options: string;
}

/** Creates a database on the server that WARIFU_TEST_POSTGRES names, or starts a private server without it. */
export async function openDatabase(): Promise<Database> {
  const external = process.env["WARIFU_TEST_POSTGRES"];
  if (!external) return startPostgres();
  const name = `warifu_test_${randomUUID().replaceAll("-", "")}`;
  await execute(external, `CREATE DATABASE ${name} TEMPLATE template0 ENCODING 'UTF8'`);
  const url = new URL(external);
  url.pathname = `/${name}`;
  return databaseAt(url.href, () => execute(external, `DROP DATABASE ${name} WITH (FORCE)`));
}

async function execute(connectionString: string, statement: string): Promise<void> {
  const client = new pg.Client({ connectionString });
  await client.connect();
  try {
    await client.query(statement);
  } finally {
    await client.end();
  }
}

/** Starts a private server on loopback, for a test that needs server settings. It accepts queries when this returns. */
export async function startPostgres(settings: readonly string[] = []): Promise<Database> {
  const bin = await findBinDirectory();
  const directory = await mkdtemp(join(tmpdir(), "warifu-pg-"));
  const asUser = setprivArgs();
  const data = join(directory, "data");
  try {
    if (process.getuid?.() === 0) await run("chown", [role, directory]);
    await copyCluster(asUser, bin, directory);
    for (let i = 0; i < portTries; i++) {
      const port = await freePort();
      const main = await launch(asUser, join(bin, "postgres"), data, port, settings);
      if (main === undefined) continue;
      return await databaseAt(`postgres://${role}@127.0.0.1:${String(port)}/${role}`, () => stopServer(main, directory));
    }
    throw new Error("found no free port for PostgreSQL");
  } catch (error) {
    await rm(directory, { recursive: true, force: true });
    throw error;
  }
}

/** Copies a cached cluster into the directory. That takes a fifth of the time of initdb, which runs once per version. */
async function copyCluster(asUser: readonly string[], bin: string, directory: string): Promise<void> {
  const template = join(cache, `postgres${bin.replaceAll("/", "-")}-${String(process.getuid?.() ?? 0)}`);
  if (!existsSync(template)) {
    const init = [
      "-D", join(directory, "new"), "-U", role, "-A", "trust", "-E", "UTF8", "--no-sync", "--locale=C.UTF-8", "--wal-segsize=1",
    ];
    await run("setpriv", [...asUser, join(bin, "initdb"), ...init], { env, cwd: directory });
    const next = `${template}.${String(process.pid)}`;
    await mkdir(cache, { recursive: true });
    await run("cp", ["-a", join(directory, "new"), next]);
    // A concurrent run may have cached an equivalent cluster first.
    await rename(next, template).catch(() => rm(next, { recursive: true, force: true }));
  }
  await run("cp", ["-a", template, join(directory, "data")]);
}

/** A fixed environment, so that the caller's settings do not affect the tests. */
const env = { PATH: "/usr/local/bin:/usr/bin:/bin", LC_ALL: "C.UTF-8", TZ: "UTC" };

/** PostgreSQL cannot run as root, and must exit when this process does. */
function setprivArgs(): readonly string[] {
  const user = process.getuid?.() === 0 ? [`--reuid=${role}`, `--regid=${role}`, "--init-groups"] : [];
  return [...user, "--pdeathsig=QUIT", "--"];
}

async function findBinDirectory(): Promise<string> {
  const versions = (await readdir(installed).catch(() => [])).map(Number).filter((v) => v >= versionMin);
  if (versions.length === 0) throw new Error(`no PostgreSQL ${String(versionMin)} or newer: run .ci/install postgres`);
  return join(installed, String(Math.max(...versions)), "bin");
}

/** A port that was free a moment ago. */
async function freePort(): Promise<number> {
  for (let i = 0; i < portTries; i++) {
    const port = randomInt(portMin, portMax);
    const probe = createServer();
    const free = await new Promise<boolean>((resolve) => {
      probe.once("error", () => {
        resolve(false);
      });
      probe.listen(port, "127.0.0.1", () => {
        resolve(true);
      });
    });
    probe.close();
    if (free) return port;
  }
  throw new Error("found no free port");
}

/** Starts the server and waits for its ready message. It returns undefined if the port is taken. */
async function launch(
  asUser: readonly string[],
  program: string,
  data: string,
  port: number,
  extra: readonly string[],
): Promise<ChildProcess | undefined> {
  const settings = [
    "listen_addresses=127.0.0.1",
    `port=${String(port)}`,
    "unix_socket_directories=",
    "max_connections=120",
    "shared_buffers=32MB",
    "fsync=off",
    "synchronous_commit=off",
    "full_page_writes=off",
    ...extra,
  ];
  const args = [...asUser, program, "-D", data, ...settings.flatMap((s) => ["-c", s])];
  const main = spawn("setpriv", args, { env, cwd: data, stdio: ["ignore", "ignore", "pipe"] });
  const log: string[] = [];
  for await (const line of createInterface({ input: main.stderr })) {
    log.push(line);
    if (!line.includes("database system is ready to accept connections")) continue;
    main.stderr.resume(); // drain the pipe so that the server does not block
    return main;
  }
  const text = log.join("\n");
  if (text.includes("Address already in use")) return undefined;
  throw new Error(`PostgreSQL ended:\n${text}`);
}

async function stopServer(main: ChildProcess, directory: string): Promise<void> {
  if (main.exitCode !== null) throw new Error(`PostgreSQL exited early with code ${String(main.exitCode)}`);
  const ended = once(main, "exit");
  main.kill("SIGQUIT");
  await ended;
  await rm(directory, { recursive: true, force: true });
}

async function databaseAt(url: string, remove: () => Promise<void>): Promise<Database> {
  let names = 0;
  const client = new pg.Client({ connectionString: url });
  await client.connect();
  const { host, port, user = role, password, database = role } = client;
  return {
    url,
    schema: async (statements) => {
      const name = `schema_${String(++names)}`;
      await client.query(`CREATE SCHEMA ${name}; SET search_path = ${name}, pg_catalog; ${statements}`);
      return { host, port, user, password: password ?? "", database, options: `-c search_path=${name},pg_catalog` };
    },
    stop: async () => {
      await client.end();
      await remove();
    },
  };
}

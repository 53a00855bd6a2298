/**
 * `@warifu/client/testing/dev`: starts a real server for a test with the `warifu dev` command. It requires Node. In
 * browsers and workers, use `@warifu/client/testing`.
 */

import { type ChildProcessByStdio, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import type { Readable } from "node:stream";

/** Options for `startDev`. All are optional. */
export interface DevOptions {
  /** The path of the executable. Default: the environment variable WARIFU_BINARY, or else `warifu` on the PATH. */
  readonly binary?: string;
  /** Extra arguments for `warifu dev`, such as `["--log-level", "debug"]`. */
  readonly args?: readonly string[];
  /**
   * Extra environment variables. The server inherits this process's environment, except for WARIFU_ variables, which
   * may refer to other servers.
   */
  readonly env?: Readonly<Record<string, string>>;
  /** The time limit for starting, in milliseconds. Default: 30,000. */
  readonly startTimeoutMs?: number;
}

/** A running server with a temporary store. */
export interface DevServer extends AsyncDisposable {
  /** The server's loopback URL. It stays the same after a restart. */
  readonly url: string;
  /** The API key of the server's only tenant. It stays the same after a restart. */
  readonly apiKey: string;
  /** Returns up to the last 64 KiB of the server's standard error. */
  log(): string;
  /** Stops the server gracefully, finishing requests in flight, and deletes its store. It never throws. */
  stop(): Promise<void>;
  /** Kills the server, like `kill -9`. The store is kept for `restart`. */
  kill(): Promise<void>;
  /** Starts the server again with the same store and address. If it is running, it is stopped first. */
  restart(): Promise<void>;
}

type Child = ChildProcessByStdio<null, Readable, Readable>;

interface Running {
  readonly child: Child;
  readonly exited: Promise<void>;
  readonly url: string;
  readonly apiKey: string;
}

/**
 * Starts `warifu dev` on a free loopback port with a store in a temporary directory, and resolves when it is ready. The
 * server exits when this process does, even if this process is killed (except on Windows).
 *
 * It throws if the executable is not found or the server fails to start.
 *
 * ```ts
 * await using server = await startDev();
 * const client = createClient({ url: server.url, apiKey: server.apiKey });
 * ```
 */
export async function startDev(options: DevOptions = {}): Promise<DevServer> {
  const dir = await mkdtemp(join(tmpdir(), "warifu-dev-"));
  directories.add(dir);
  const log = newLog();
  const launch = (listen: string): Promise<Running> => start(options, dir, listen, log.add);
  let running: Running | undefined;
  try {
    running = await launch("127.0.0.1:0");
  } catch (error) {
    await removeDirectory(dir);
    throw error;
  }
  const { url, apiKey } = running;
  const end = async (signal: NodeJS.Signals): Promise<void> => {
    const ending = running;
    running = undefined;
    if (ending === undefined) return;
    ending.child.kill(signal);
    await ending.exited;
  };
  const stop = async (): Promise<void> => {
    await end("SIGTERM");
    await removeDirectory(dir);
  };
  return {
    url,
    apiKey,
    stop,
    log: log.text,
    kill: () => end("SIGKILL"),
    restart: async () => {
      if (!directories.has(dir)) throw new Error("warifu dev: the server was stopped and its store was deleted");
      await end("SIGTERM");
      running = await launch(new URL(url).host);
    },
    [Symbol.asyncDispose]: stop,
  };
}

async function start(options: DevOptions, dir: string, listen: string, log: (text: string) => void): Promise<Running> {
  const binary = options.binary ?? process.env["WARIFU_BINARY"] ?? "warifu";
  const args = ["dev", "--listen", listen, "--data", join(dir, "data"), ...(options.args ?? [])];
  const child: Child = spawn(binary, args, { cwd: dir, env: environment(options.env), stdio: ["ignore", "pipe", "pipe"] });
  children.add(child);
  const closed = new Promise<void>((resolve) => {
    child.once("close", () => { resolve(); });
  });
  const exited = closed.then(() => { children.delete(child); });
  let output = "";
  child.stderr.setEncoding("utf8").on("data", (text: string) => {
    output = (output + text).slice(-logMax);
    log(text);
  });
  try {
    const stopWatching = await startWatchdog(child, dir);
    void exited.then(stopWatching);
    return { child, exited, ...(await awaitReady(child, options.startTimeoutMs ?? 30_000)) };
  } catch (error) {
    if (child.pid !== undefined) {
      child.kill("SIGKILL");
      await exited;
    }
    children.delete(child);
    throw new Error(startErrorMessage(binary, error, output), { cause: error });
  }
}

/** Waits for the startup banner and reads the URL and API key from it. This avoids polling the server. */
async function awaitReady(child: Child, timeoutMs: number): Promise<{ readonly url: string; readonly apiKey: string }> {
  return new Promise((resolve, reject) => {
    let output = "";
    const timer = setTimeout(() => { reject(new Error(`the server was not ready after ${String(timeoutMs)} ms`)); }, timeoutMs);
    child.once("close", (code) => {
      clearTimeout(timer);
      reject(new Error(`the server exited with code ${String(code)}`));
    });
    child.stdout.setEncoding("utf8").on("data", (text: string) => {
      output = (output + text).slice(0, logMax);
      const url = /listens on (\S+)\n/.exec(output)?.[1];
      const apiKey = /API key +(\S+)\n/.exec(output)?.[1];
      if (url === undefined || apiKey === undefined) return;
      clearTimeout(timer);
      resolve({ url, apiKey });
    });
  });
}

function environment(more: Readonly<Record<string, string>> = {}): Record<string, string | undefined> {
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("WARIFU_"));
  return { ...Object.fromEntries(inherited), ...more };
}

function startErrorMessage(binary: string, error: unknown, output: string): string {
  if (error instanceof Error && "code" in error && (error.code === "ENOENT" || error.code === "EACCES")) {
    return (
      `warifu dev: cannot start "${binary}" (${error.code}); install warifu, ` +
      "or set its path with the `binary` option or WARIFU_BINARY"
    );
  }
  return `warifu dev: ${error instanceof Error ? error.message : String(error)}${output === "" ? "" : `:\n${output}`}`;
}

/**
 * Starts a shell that kills the server and deletes its directory when this process exits. The shell waits for its stdin
 * pipe to close, which happens even after SIGKILL. Call the returned function once the server has exited.
 */
async function startWatchdog(child: Child, dir: string): Promise<() => void> {
  if (child.pid === undefined) {
    await once(child, "spawn"); // the spawn failed, so this throws its error
  }
  if (process.platform === "win32") return () => undefined;
  // The kill can fail: a server that logs after this process's death has already died of SIGPIPE.
  const script = 'trap "" INT TERM HUP; read -r _; kill -9 "$1"; rm -rf -- "$2"';
  const watcher = spawn("/bin/sh", ["-c", script, "warifu-dev-watch", String(child.pid), dir], {
    stdio: ["pipe", "ignore", "ignore"],
  });
  await once(watcher, "spawn");
  // The watchdog must not keep this process alive.
  watcher.unref();
  return () => watcher.kill("SIGKILL");
}

const children = new Set<Child>();
const directories = new Set<string>();
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  for (const dir of directories) rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
});

async function removeDirectory(dir: string): Promise<void> {
  directories.delete(dir);
  await rm(dir, { recursive: true, force: true, maxRetries: 5 }).catch(() => undefined);
}

const logMax = 64 << 10;

function newLog(): { readonly add: (text: string) => void; readonly text: () => string } {
  let tail = "";
  return {
    add: (text) => {
      tail = (tail + text).slice(-logMax);
    },
    text: () => tail,
  };
}

/** The servers that run as separate processes: the Go frameworks and `warifu proxy`. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { programOf } from "../programs.js";
import type { Running } from "../listen.js";
import { secrets } from "./senders.js";

type Env = Readonly<Record<string, string>>;

/** Starts a program and waits until it prints its address. */
export async function startProcess(program: string, args: string[], env: Env, cwd?: string): Promise<Running> {
  const child = spawn(program, args, { env: { ...process.env, ...env }, cwd });
  const closed = once(child, "close");
  const url = await new Promise<string>((resolve, reject) => {
    const lines: string[] = [];
    const read = (line: string): void => {
      lines.push(line);
      const address = /(?:(?:^|Local: +)http:\/\/|"address":")([\d.:]+)/.exec(line)?.[1];
      if (address !== undefined) resolve(`http://${address}`);
    };
    createInterface(child.stdout).on("line", read);
    createInterface(child.stderr).on("line", read);
    closed.then(() => { reject(new Error(`${program} exited:\n${lines.join("\n")}`)); }, reject);
  });
  return {
    url,
    close: async () => {
      child.kill();
      await closed;
    },
  };
}

export function startGo(framework: string, env: Env): Promise<Running> {
  return startProcess(programOf("conformance"), [framework], env);
}

/** Starts the proxy in front of an app that has no middleware. */
export async function startProxy(env: Env): Promise<Running> {
  const app = await startGo("upstream", env);
  const directory = await mkdtemp(join(tmpdir(), "warifu-proxy-"));
  for (const [name, secret] of Object.entries(secrets)) await writeFile(join(directory, name), `${secret}\n`);
  const proxy = await startProcess(process.env["WARIFU_BINARY"]!, [
    "proxy", "--upstream", app.url, "--consumer", "conformance", "--listen", "127.0.0.1:0",
    "--principal-header", "X-Account", "--require-key", "--routes", fileURLToPath(new URL("proxy-routes.yaml", import.meta.url)),
  ], env, directory);
  return {
    url: proxy.url,
    close: async () => {
      await proxy.close();
      await app.close();
      await rm(directory, { recursive: true });
    },
  };
}

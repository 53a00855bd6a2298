/** Worker processes, and signals to them. */

import type { ChildProcessByStdio } from "node:child_process";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import type { Readable, Writable } from "node:stream";
import { createInterface } from "node:readline";
import { afterAll, expect } from "vitest";
import { bundleForNode } from "../bundle.js";
import type { Task } from "./worker.js";

/** The worker's program for Node, and room for files of a test. */
export interface Program extends AsyncDisposable {
  readonly folder: string;
  hire(task: Task): Worker;
}

let program: Promise<Program> | undefined;

/** The program of all tests of a file. */
export function workerProgram(): Promise<Program> {
  return (program ??= buildProgram());
}

afterAll(async () => {
  await (await program)?.[Symbol.asyncDispose]();
});

/** Bundles the worker, as it is written now. */
async function buildProgram(): Promise<Program> {
  const folder = await mkdtemp(join(tmpdir(), "warifu-worker-"));
  await bundleForNode(new URL("worker.ts", import.meta.url), join(folder, "worker.mjs"));
  const workers: Worker[] = [];
  return {
    folder,
    hire: (task) => {
      const worker = new Worker(join(folder, "worker.mjs"), task);
      workers.push(worker);
      return worker;
    },
    [Symbol.asyncDispose]: async () => {
      for (const worker of workers) await worker.kill();
      await rm(folder, { recursive: true, force: true });
    },
  };
}

/** A worker process and what it says. */
export class Worker {
  private readonly child: ChildProcessByStdio<Writable, Readable, null>;
  private readonly lines: AsyncIterator<string>;
  private readonly ended: Promise<unknown>;

  constructor(program: string, task: Task) {
    this.child = spawn(process.execPath, [program, JSON.stringify(task)], { stdio: ["pipe", "pipe", "inherit"] });
    this.ended = once(this.child, "exit");
    this.lines = createInterface({ input: this.child.stdout })[Symbol.asyncIterator]();
  }

  async expect(...lines: readonly string[]): Promise<void> {
    for (const line of lines) {
      const said = await this.lines.next();
      expect(said.done === true ? "nothing more" : said.value).toBe(line);
    }
  }

  tell(line: string): void {
    this.child.stdin.write(`${line}\n`);
  }

  /** Resumes a worker that pauses itself. The signal repeats because the pause may not have started yet. */
  goOn(): void {
    const timer = setInterval(() => this.child.kill("SIGCONT"), 20);
    void this.ended.finally(() => { clearInterval(timer); });
  }

  /** Its end by itself. */
  async end(): Promise<void> {
    await this.ended;
    expect(this.child.exitCode).toBe(0);
  }

  async kill(): Promise<void> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill("SIGKILL");
    await this.ended;
  }
}

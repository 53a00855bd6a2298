/** Starts worker processes and sends them signals. */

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

/** The bundled worker program, and a temporary directory for the test's files. */
export interface Program extends AsyncDisposable {
  readonly directory: string;
  spawnWorker(task: Task): Worker;
}

let program: Promise<Program> | undefined;

/** Returns the program that all tests of a file share. */
export function workerProgram(): Promise<Program> {
  return (program ??= buildProgram());
}

afterAll(async () => {
  await (await program)?.[Symbol.asyncDispose]();
});

/** Bundles the worker from its current source. */
async function buildProgram(): Promise<Program> {
  const directory = await mkdtemp(join(tmpdir(), "warifu-worker-"));
  await bundleForNode(new URL("worker.ts", import.meta.url), join(directory, "worker.mjs"));
  const workers: Worker[] = [];
  return {
    directory,
    spawnWorker: (task) => {
      const worker = new Worker(join(directory, "worker.mjs"), task);
      workers.push(worker);
      return worker;
    },
    [Symbol.asyncDispose]: async () => {
      for (const worker of workers) await worker.kill();
      await rm(directory, { recursive: true, force: true });
    },
  };
}

/** A worker process. `expect` checks the next lines of its output. */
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
      const next = await this.lines.next();
      expect(next.done === true ? "nothing more" : next.value).toBe(line);
    }
  }

  writeLine(line: string): void {
    this.child.stdin.write(`${line}\n`);
  }

  /** Resumes a worker that pauses itself. The signal repeats because the pause may not have started yet. */
  resume(): void {
    const timer = setInterval(() => this.child.kill("SIGCONT"), 20);
    void this.ended.finally(() => { clearInterval(timer); });
  }

  async expectCleanExit(): Promise<void> {
    await this.ended;
    expect(this.child.exitCode).toBe(0);
  }

  async kill(): Promise<void> {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill("SIGKILL");
    await this.ended;
  }
}

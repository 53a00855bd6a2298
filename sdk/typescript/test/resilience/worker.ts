/** A worker as a process of its own: it says each step on its output, and goes on when it is told to on its input. */

import process from "node:process";
import { createInterface } from "node:readline";
import { createClient, WarifuError } from "../../src/index.js";
import { fileJournal } from "../../src/node.js";
import { stopClocks } from "../time.js";

/** What a worker is told. */
export interface Task {
  readonly work: "act" | "stop" | "run unprotected";
  readonly url: string;
  readonly apiKey: string;
  readonly eventIds: readonly string[];
  /** Where it acts, under its fence. */
  readonly resource?: string;
  /** Its journal's folder. */
  readonly journal?: string;
}

const task = JSON.parse(process.argv[2] ?? "") as Task; // its parent's
const { url, apiKey } = task;
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Is granted, pauses until SIGCONT, and acts whatever its signal says, or stops when it is aborted. */
async function work(): Promise<void> {
  const client = createClient({ url, apiKey });
  const event = { consumer: "stock", id: task.eventIds[0] ?? "" };
  const resumeClocks = stopClocks();
  try {
    await client.do(event, async (grant, signal) => {
      resumeClocks();
      if (grant.unprotected) throw new Error("nobody protects it");
      const aborted = new Promise((resolve) => {
        signal.addEventListener("abort", resolve);
      });
      say("granted");
      process.kill(process.pid, "SIGSTOP"); // a signal from the parent could arrive after the lease
      await (task.work === "stop" ? aborted : lines.next());
      if (task.work === "stop") throw signal.reason;
      const answer = await fetch(`${task.resource ?? ""}?fence=${String(grant.fence)}`, { method: "POST" });
      say(`the resource says ${String(answer.status)}`);
      return { body: "by the sleeper" }; // as if it had not listened
    }, { leaseMs: 1000 });
    say("done");
  } catch (error) {
    if (!(error instanceof WarifuError)) throw error;
    say(`${error.kind}, applied: ${String(error.applied)}`);
  }
  await client.close();
}

/** Runs events that nobody protects: all but the last to their end, and the last for longer than it lives. */
async function runUnprotected(): Promise<void> {
  const journal = await fileJournal(task.journal ?? "");
  const client = createClient({ url, apiKey, journal, failurePolicy: "FAIL_OPEN", retry: { tries: 1 } });
  for (const id of task.eventIds) {
    const result = await client.do({ consumer: "stock", id }, async (grant) => {
      say(`${id} unprotected: ${String(grant.unprotected)}`);
      if (id === task.eventIds.at(-1)) await lines.next();
      return { body: `of ${id}` };
    });
    say(`${id} ${result.decision}`);
  }
}

await (task.work === "run unprotected" ? runUnprotected() : work());
process.exit();

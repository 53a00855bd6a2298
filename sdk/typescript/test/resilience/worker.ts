/** A worker process. It prints each step on stdout, and waits for a line on stdin to continue. */

import process from "node:process";
import { createInterface } from "node:readline";
import { createClient, WarifuError } from "../../src/index.js";
import { fileJournal } from "../../src/node.js";
import { stopClocks } from "../time.js";

/** The worker's instructions, passed as JSON in its first argument. */
export interface Task {
  readonly work: "act" | "stop" | "run unprotected";
  readonly url: string;
  readonly apiKey: string;
  readonly eventIds: readonly string[];
  /** The URL of the resource that it writes to with its fencing token. */
  readonly resource?: string;
  /** The directory of its journal. */
  readonly journal?: string;
}

const task = JSON.parse(process.argv[2] ?? "") as Task; // written by the parent
const { url, apiKey } = task;
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

/** Gets a grant and pauses until SIGCONT. Then "act" writes to the resource regardless, and "stop" waits for the abort signal. */
async function work(): Promise<void> {
  const client = createClient({ url, apiKey });
  const event = { consumer: "stock", id: task.eventIds[0] ?? "" };
  const resumeClocks = stopClocks();
  try {
    await client.do(event, async (grant, signal) => {
      resumeClocks();
      if (grant.unprotected) throw new Error("expected a protected grant");
      const aborted = new Promise((resolve) => {
        signal.addEventListener("abort", resolve);
      });
      print("granted");
      process.kill(process.pid, "SIGSTOP"); // a signal from the parent could arrive after the lease
      await (task.work === "stop" ? aborted : lines.next());
      if (task.work === "stop") throw signal.reason;
      const response = await fetch(`${task.resource ?? ""}?fence=${String(grant.fence)}`, { method: "POST" });
      print(`the resource says ${String(response.status)}`);
      return { body: "by the sleeper" }; // ignores the abort signal
    }, { leaseMs: 1000 });
    print("done");
  } catch (error) {
    if (!(error instanceof WarifuError)) throw error;
    print(`${error.kind}, applied: ${String(error.applied)}`);
  }
  await client.close();
}

/** Runs events while failing open. The last handler blocks until the process is killed. */
async function runUnprotected(): Promise<void> {
  const journal = await fileJournal(task.journal ?? "");
  const client = createClient({ url, apiKey, journal, failurePolicy: "FAIL_OPEN", retry: { tries: 1 } });
  for (const id of task.eventIds) {
    const result = await client.do({ consumer: "stock", id }, async (grant) => {
      print(`${id} unprotected: ${String(grant.unprotected)}`);
      if (id === task.eventIds.at(-1)) await lines.next();
      return { body: `of ${id}` };
    });
    print(`${id} ${result.decision}`);
  }
}

await (task.work === "run unprotected" ? runUnprotected() : work());
process.exit();

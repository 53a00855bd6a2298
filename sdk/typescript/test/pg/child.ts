/** A child process that handles one delivery. It prints each step, and blocks at the step where the test kills it. */

import process from "node:process";
import pg from "pg";
import { sleep } from "../../src/runtime/clock.js";
import { createInbox } from "../../src/pg.js";
import type { SchemaConnection } from "./postgres.js";
import { changeStock, event } from "./stock.js";

/** The steps at which the process can be killed. */
export type Step = "claimed" | "effect made" | "committed";

export interface Delivery {
  readonly connection: SchemaConnection;
  readonly id: string;
  readonly item: string;
  readonly by: number;
  readonly stop: Step;
}

const delivery = JSON.parse(process.argv[2] ?? "") as Delivery; // written by the parent
const pool = new pg.Pool({ ...delivery.connection, max: 1 });

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

async function reached(step: Step): Promise<void> {
  print(step);
  // Block until the test kills the process.
  if (step === delivery.stop) await sleep(600_000);
}

const inbox = createInbox({ redeliveryWindowMs: 3_600_000 });
const result = await inbox.run(pool, event(delivery.id, delivery.by), async (tx) => {
  await reached("claimed");
  const done = await changeStock(tx, delivery.item, delivery.by);
  await reached("effect made");
  return done;
});
print(`${result.decision} ack=${String(result.accepted)}`);
await reached("committed");

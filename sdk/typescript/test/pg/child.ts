/** A program that is one delivery: it says each step, and waits at the one where it is to be killed. */

import process from "node:process";
import pg from "pg";
import { sleep } from "../../src/runtime/clock.js";
import { createInbox } from "../../src/pg.js";
import type { Place } from "./postgres.js";
import { change, event } from "./stock.js";

/** The steps that can be the last. */
export type Step = "claimed" | "effect made" | "committed";

export interface Delivery {
  readonly place: Place;
  readonly id: string;
  readonly item: string;
  readonly by: number;
  readonly stop: Step;
}

const delivery = JSON.parse(process.argv[2] ?? "") as Delivery; // its parent's
const pool = new pg.Pool({ ...delivery.place, max: 1 });

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

async function reached(step: Step): Promise<void> {
  say(step);
  // For longer than anybody waits: the end comes from outside.
  if (step === delivery.stop) await sleep(600_000);
}

const inbox = createInbox({ redeliveryWindowMs: 3_600_000 });
const result = await inbox.run(pool, event(delivery.id, delivery.by), async (tx) => {
  await reached("claimed");
  const done = await change(tx, delivery.item, delivery.by);
  await reached("effect made");
  return done;
});
say(`${result.decision} ack=${String(result.accepted)}`);
await reached("committed");

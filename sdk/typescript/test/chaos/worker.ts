/** A worker process with default settings, but for a short retry period. Its parent is the broker. */

import { appendFileSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { type Broker, createConsumer, type Delivery, type Message, messageId, withService } from "../../src/consumer.js";
import { createClient, type Grant, retryable, WarifuError } from "../../src/index.js";
import { type Entry, type Payload, retryPeriodMs } from "./ledger.js";
import type { Request, Stored } from "./queue.js";

const [name = "", consumer = "", ledger = ""] = process.argv.slice(2);
const pollMs = 50;

function record(kind: Entry["kind"], id = "", fence = ""): void {
  appendFileSync(ledger, `${JSON.stringify({ at: Date.now(), process: name, kind, id, fence })}\n`);
}

// The parent responds in order.
const waiting: ((reply: Stored[]) => void)[] = [];
process.on("message", (reply: Stored[]) => waiting.shift()?.(reply));
process.on("disconnect", () => process.exit(1));

function call(request: Request): Promise<Stored[]> {
  process.send?.(request);
  return new Promise((resolve) => waiting.push(resolve));
}

async function notify(request: Request): Promise<void> {
  await call(request);
}

function deliveryOf({ receipt, payload, headers, count, parked }: Stored): Delivery {
  const body = new TextEncoder().encode(JSON.stringify(payload));
  return {
    message: { topic: consumer, id: payload.id, key: payload.key, headers, body, raw: payload },
    orderKey: parked ? "" : payload.key,
    count,
    ack: () => notify({ method: "ack", receipt }),
    release: () => notify({ method: "release", receipt }),
    forward: (to, added) => notify({ method: "forward", receipt, to, headers: added }),
  };
}

const broker: Broker = {
  inspect: () => Promise.resolve({ warnings: [], topic: consumer }),
  connect: ({ parked }) =>
    Promise.resolve({
      async fetch(limit, deliver) {
        const messages = await call({ method: "fetch", parked, limit });
        for (const message of messages) deliver(deliveryOf(message));
        if (messages.length === 0) await sleep(pollMs);
      },
      close: () => Promise.resolve(),
    }),
};

/** The effect is halfway through the work. Only the part before it can be cancelled. */
async function handle({ raw }: Message, grant: Grant, signal: AbortSignal): Promise<void> {
  const { id, workMs, failure } = raw as Payload;
  const note = (kind: Entry["kind"]) => record(kind, id, grant.unprotected ? "0" : String(grant.fence));
  const isFirst = !grant.unprotected && grant.attempt === 1;
  note("start");
  signal.addEventListener("abort", () => {
    if (signal.reason instanceof WarifuError && signal.reason.kind === "LEASE_LOST") note("lease lost");
  });
  await sleep(workMs / 2, undefined, { signal }).catch(() => undefined);
  if (signal.aborted || failure === "always" || (isFirst && failure === "before its effect")) {
    note("failed");
    throw retryable("no effect");
  }
  note("effect");
  await sleep(workMs / 2);
  const fails = isFirst && failure === "after its effect";
  note(fails ? "failed" : "succeeded");
  if (fails) throw new Error("a timeout after the effect");
}

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
const client = createClient({ worker: name });
const handler = withService(client, handle);
await createConsumer({ name: consumer, broker, id: messageId(), handler, retryPeriodMs }).run(stop.signal);
record("stopped");
await client.close().catch((error: unknown) => console.error(error));
process.exit(0);

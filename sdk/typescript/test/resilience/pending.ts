/** Pending completions: when a finished handler's completion cannot be delivered, the client keeps it and resends it later. */

import { describe, expect, test, vi } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import type { Client, Handler } from "../../src/index.js";
import type { Fault, MemoryServer } from "../../src/testing.js";
import {
  consumer, deliverUntilAccepted, event, hour, Ledger, minute, newServer, runSimulated, expectWarifuError, second,
} from "./simulation.js";

const idsOf = (n: number): string[] => Array.from({ length: n }, (_, i) => String(i));

/** Runs n events whose completions cannot be delivered for twice their lease. */
async function runWithCompletionsBlocked(server: MemoryServer, client: Client, n: number, handler: Handler): Promise<Fault> {
  const down = server.unavailable(0, "complete");
  const errors = await Promise.all(idsOf(n).map((id) => expectWarifuError(client.do(event(id), handler))));
  // `applied` means that the handler ran.
  expect(errors.every((e) => e.kind === "UNAVAILABLE" && e.applied && e.outcomeUnknown)).toBe(true);
  await sleep(minute / 2);
  return down;
}

describe.each([{}, { hold: true }, { failOpen: true }])("an outage longer than the lease, %o", (policy) => {
  test.each(["redelivery", "background", "close"])(
    "the pending completions are recorded by %s",
    (trigger) => runSimulated(async () => {
      const [server, ledger] = [newServer(), new Ledger()];
      server.consumer(consumer, policy);
      const client = server.client();
      (await runWithCompletionsBlocked(server, client, 8, ledger.handler(0))).end();
      // Only the first client knows of the completions. A new client gets DUPLICATE only if they reached the server.
      if (trigger === "background") await sleep(5 * second);
      if (trigger === "close") await client.close();
      const next = trigger === "redelivery" ? client : server.client();
      for (const id of idsOf(8)) {
        expect((await next.do(event(id), ledger.handler(0))).decision).toBe("DUPLICATE");
      }
    }),
  );
});

test("a takeover by the same client records the pending completion", () => runSimulated(async () => {
  const [server, ledger] = [newServer(), new Ledger()];
  const client = server.client();
  const down = server.unavailable(0, "complete");
  const first = expectWarifuError(client.do(event("e"), ledger.handler(2 * second), { leaseMs: 10 * second }));
  // The second delivery waits for the first one's lease to expire, and takes over while completions are still blocked.
  await sleep(second);
  await Promise.all([first, expectWarifuError(client.do(event("e"), ledger.handler(0), { waitMs: 20 * second }))]);
  down.end();
  await deliverUntilAccepted(client, event("e"), ledger.handler(0));
  // The handler ran once, although the event had two attempts.
  expect([ledger.fences("e").length, server.lookup(consumer, "e").attempt]).toEqual([1, 2]);
}));

test("a pending completion yields to another owner", () => runSimulated(async () => {
  const server = newServer();
  const client = server.client();
  const down = await runWithCompletionsBlocked(server, client, 1, () => undefined);
  await server.client().record(event("0"), { outcome: "REJECTED" });
  down.end();
  expect(await deliverUntilAccepted(client, event("0"), () => undefined)).toMatchObject({ stored: { outcome: "REJECTED" } });
  await client.close();
}));

// A pending completion is kept for 24 hours.
test.each([23, 24])("close reports pending completions until they expire: %d h", (hours) => runSimulated(async () => {
  const server = newServer();
  const client = server.client();
  await runWithCompletionsBlocked(server, client, 1, () => undefined);
  vi.setSystemTime(Date.now() + hours * hour);
  if (hours < 24) expect(await expectWarifuError(client.close())).toMatchObject({ kind: "UNAVAILABLE", reason: "NOT_RECORDED" });
  else await client.close();
}));

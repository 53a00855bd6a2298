/** A server that is restarted, and crashes, again and again under load. */

import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { textOf } from "../../src/index.js";
import fc from "../fast-check.js";
import { soak } from "../soak.js";
import { consumer, deliverUntilAccepted, event, Ledger, newServer, runSimulated, second } from "./simulation.js";

const workers = 8;
const events = soak(5, 200);
const restarts = soak(4, 60);

/** How many responses one delivery loses, and how long its handler takes. */
const deliveryFault = fc.record({ lost: fc.integer({ min: 1, max: 2 }), takesMs: fc.nat(499) });
/** How long the server runs, and whether it then crashes or restarts gracefully. */
const shutdown = fc.record({ afterMs: fc.nat(1999), crash: fc.boolean() });
const schedule = fc.record({
  deliveries: fc.array(
    fc.array(deliveryFault, { minLength: events, maxLength: events }), { minLength: workers, maxLength: workers },
  ),
  ends: fc.array(shutdown, { minLength: restarts, maxLength: restarts }),
});

// Completions are resent to the restarted server, and grants whose responses were lost expire.
test("every event is accepted and runs once despite restarts, crashes and lost responses", async () => {
  const property = fc.property(schedule, async ({ deliveries, ends }) => {
    const server = newServer();
    const ledger = new Ledger();
    const work = deliveries.map(async (faults, worker) => {
      const link = server.newLink();
      const client = link.client({ tryTimeoutMs: second });
      for (const [n, { lost, takesMs }] of faults.entries()) {
        link.loseReplies(lost);
        // Each pair of workers receives the same events.
        await deliverUntilAccepted(client, event(`${Math.floor(worker / 2)}-${n}`), ledger.handler(takesMs), { waitMs: second });
      }
    });
    const restartRepeatedly = async (): Promise<void> => {
      for (const { afterMs, crash } of ends) {
        await sleep(afterMs);
        if (crash) server.crash();
        else server.restart();
      }
    };
    await runSimulated(() => Promise.all([...work, restartRepeatedly()]));
    for (let worker = 0; worker < workers / 2; worker++) {
      for (let n = 0; n < events; n++) {
        const id = `${worker}-${n}`;
        const record = server.lookup(consumer, id);
        // The handler finished exactly once, under the fencing token on record.
        expect([id, record.state, ledger.fences(id)]).toEqual([id, "COMPLETED", [record.fence]]);
        expect(textOf(record.stored!)).toBe(`of ${id}`);
      }
    }
  });
  await fc.assert(property, { numRuns: soak(2, 5), endOnFailure: true });
});

/** A server that is restarted, and crashes, again and again under load. */

import { expect, test } from "vitest";
import { sleep } from "../../src/runtime/clock.js";
import { textOf } from "../../src/index.js";
import fc from "../fast-check.js";
import { soak } from "../soak.js";
import { consumer, deliver, event, Ledger, newServer, play, second } from "./play.js";

const workers = 8;
const events = soak(5, 200);
const restarts = soak(4, 60);

/** What befalls one delivery, and one start of the server. */
const trouble = fc.record({ lost: fc.integer({ min: 1, max: 2 }), takesMs: fc.nat(499) });
const end = fc.record({ afterMs: fc.nat(1999), crash: fc.boolean() });
const course = fc.record({
  deliveries: fc.array(fc.array(trouble, { minLength: events, maxLength: events }), { minLength: workers, maxLength: workers }),
  ends: fc.array(end, { minLength: restarts, maxLength: restarts }),
});

// Completions outlive the server that they were made for, and grants that nobody heard of
// lapse: every event is accepted, and every handler runs once.
test("restarts and crashes under load", async () => {
  const property = fc.asyncProperty(course, async ({ deliveries, ends }) => {
    const server = newServer();
    const ledger = new Ledger();
    const work = deliveries.map(async (troubles, worker) => {
      const link = server.newLink();
      const client = link.client({ tryTimeoutMs: second });
      for (const [n, { lost, takesMs }] of troubles.entries()) {
        link.loseReplies(lost);
        // Each event has two deliveries.
        await deliver(client, event(`${Math.floor(worker / 2)}-${n}`), ledger.handler(takesMs), { waitMs: second });
      }
    });
    const trouble = async (): Promise<void> => {
      for (const { afterMs, crash } of ends) {
        await sleep(afterMs);
        if (crash) server.crash();
        else server.restart();
      }
    };
    await play(() => Promise.all([...work, trouble()]));
    for (let worker = 0; worker < workers / 2; worker++) {
      for (let n = 0; n < events; n++) {
        const id = `${worker}-${n}`;
        const kept = server.lookup(consumer, id);
        expect([id, kept.state, ledger.fences(id)]).toEqual([id, "COMPLETED", [kept.fence]]);
        expect(textOf(kept.stored!)).toBe(`of ${id}`);
      }
    }
  });
  await fc.assert(property, { numRuns: soak(2, 5), endOnFailure: true });
});

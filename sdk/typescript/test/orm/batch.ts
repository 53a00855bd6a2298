/** The inbox's batch with one library. Libraries differ in how they pass arrays and end transactions. */

import { expect, test } from "vitest";
import { type BatchItem, reject, textOf } from "../../src/index.js";
import { eventsOf, summaryOf } from "../batch-results.js";
import { type Fixture, ignore, inbox } from "./fixture.js";

export function batchTests(fixture: Fixture): void {
  const writeAll = async (items: readonly BatchItem[], tx: object): Promise<void> => {
    for (const item of items) {
      await fixture.insert(tx, item.event.id);
      item.complete();
    }
  };

  test("a batch stores and replays IDs and completions that need quoting", async () => {
    const ids = ["NULL", 'a"b', "a\\b", "{,}", " é🎉 ", "$1?", '{"a":1}'];
    const events = ids.map((id) => ({ ...eventsOf("orders", "a")[0]!, id }));
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      const results = await inbox.runBatch(fixture.library.db, events, (items) => {
        for (const { event, complete } of items) complete({ body: event.id, contentType: event.id, metadata: { id: event.id } });
      });
      expect(results).toMatchObject(ids.map((id) => ({ decision, stored: { contentType: id, metadata: { id } } })));
      expect(results.map((result) => "stored" in result && textOf(result.stored))).toEqual(ids);
    }
    expect((await fixture.column("SELECT event_id FROM warifu_inbox")).sort()).toEqual(ids.sort());
  });

  test("a batch isolates an SQL error, a refused commit, a rejection and an old event", async () => {
    const events = ["a", "raise 23505", "b", "defer 23514", "r", "a"].map((id) => ({ consumer: "orders", id }));
    const old = { consumer: "orders", id: "old", time: new Date(0) };
    const results = await inbox.runBatch(fixture.library.db, [...events, old], async (items, tx) => {
      items.find(({ event }) => event.id === "r")?.fail(reject());
      await writeAll(items, tx);
    });
    expect(results.map((result) => (result.decision === "FAILED" ? result.run : summaryOf(result))))
      .toEqual(["GRANTED", "OWN", "GRANTED", "OWN", "REJECTED", "DUPLICATE", "TOO_OLD"]);
    expect(await fixture.effectsAndRecordCount()).toEqual([["a", "b"], 3]);
  });

  test("a batch is retried after a deadlock that the handler reports on an item", async () => {
    let runs = 0;
    const results = await inbox.runBatch(fixture.library.db, eventsOf("orders", "a b"), (items, tx) =>
      (++runs === 1 ? fixture.insert(tx, "raise 40P01").catch(items[0]!.fail) : writeAll(items, tx)));
    expect([runs, results.map(summaryOf), await fixture.effectsAndRecordCount()]).toEqual([2, ["GRANTED", "GRANTED"], [["a", "b"], 2]]);
  });

  test.each(["COMMIT", "ROLLBACK"])("a raw %s in a batch neither loses nor repeats an event", async (statement) => {
    const events = eventsOf("orders", "a b");
    let runs = 0;
    await inbox.runBatch(fixture.library.db, events, async (_, tx) => {
      if (++runs > 1) return;
      await fixture.raw(tx, "DO 'BEGIN PERFORM pg_sleep(0.002); END'");
      await fixture.raw(tx, statement).catch(ignore);
      await fixture.insert(tx, "a");
      throw new Error("b has no effect yet");
    });
    const again = (await inbox.runBatch(fixture.library.db, events, writeAll)).map(summaryOf);
    // Some libraries let the SDK refuse the statement. With the others, the write after it commits on its own.
    expect([[["GRANTED", "GRANTED"], [["a", "b"], 2]], [["IN_DOUBT", "IN_DOUBT"], [["a"], 2]]])
      .toContainEqual([again, await fixture.effectsAndRecordCount()]);
  });
}

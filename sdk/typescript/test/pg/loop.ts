/** The consumer loop on the inbox. */

import { getEventListeners } from "node:events";
import { expect, it } from "vitest";
import { createConsumer, messageId, unavailable, withInbox, withInboxBatch } from "../../src/consumer.js";
import { createInbox } from "../../src/pg.js";
import { type HasSideRows, sideRowKey } from "../../src/pg/attempts.js";
import type { Inbox } from "../../src/pg/inbox.js";
import { LogEntry, FakeBroker, handlerFailedReasons, hang, numberedIds } from "../consumer/setup.js";
import { waitUntil } from "../time.js";
import { hour, newInbox, type OpenShop } from "./shop.js";
import { changeStock } from "./stock.js";

export function loopTests(open: OpenShop): void {
  it("shares one abort listener between transactions, because Node warns above ten", async () => {
    const shop = await open();
    const { signal } = new AbortController();
    const listeners: number[] = [];
    const run = (id: string) =>
      newInbox().run(shop.pool, { consumer: "orders", id }, async (tx) => {
        await changeStock(tx, "item", -1);
        listeners.push(getEventListeners(signal, "abort").length);
      }, { signal });
    await Promise.all(numberedIds("e", 16).map(run));
    expect(Math.max(...listeners)).toBe(1);
    expect(getEventListeners(signal, "abort")).toEqual([]);
  });

  it("applies each event once after an outage and a handler that hangs with a row lock", async () => {
    const shop = await open();
    const [broker, stop, down] = [new FakeBroker(), new AbortController(), unavailable("down")];
    let runs = 0;
    const handler = withInbox(newInbox(), shop.pool, async (_, tx) => {
      await changeStock(tx, "item", -1);
      if (++runs === 1) await hang();
      if (runs < 8) throw down;
    });
    broker.firstCount = 2; // redeliveries have an attempt count, whose row must not stay
    broker.send(numberedIds("e", 5));
    const options = { handlerTimeoutMs: 500, retryDelayMs: 10, maxAttempts: 100, logger: { warn: () => undefined } };
    const consumer = createConsumer({ name: "orders", broker, id: messageId(), handler, ...options });
    const running = consumer.run(stop.signal);
    await waitUntil(() => broker.counts.acked === 5).finally(() => stop.abort());
    await running;
    await shop.expectQuantityAndRecords(95, 5);
    expect(consumer.stats()).toMatchObject({ abandoned: 1, deadLettered: 0 });
  });

  it("shares the failures of duplicates in the side row, and counts the crashes that release 0.2.0 has left there", async () => {
    const shop = await open();
    const [broker, stop, runs] = [new FakeBroker(), new AbortController(), [] as string[]];
    const inbox: Inbox & HasSideRows = newInbox();
    const handler = withInbox(inbox, shop.pool, ({ id }) => Promise.reject(new Error(`run ${runs.push(id)} failed`)));
    await inbox[sideRowKey]!(shop.pool, { consumer: "orders", id: "kills" }).update((row) => row, stop.signal);
    await shop.pool.query("UPDATE warifu_inbox SET metadata = '4', content_type = ''");
    broker.firstCount = 2;
    broker.send(["bad", "bad", "bad", "kills"]);
    const options = { retryDelayMs: 10, maxAttempts: 3, logger: { warn: () => undefined } };
    const running = createConsumer({ name: "orders", broker, id: messageId(), handler, ...options }).run(stop.signal);
    await waitUntil(() => broker.counts.acked === 4).finally(() => stop.abort());
    await running;
    expect(runs).toEqual(["bad", "bad", "bad"]);
    const reasons = broker.queues.deadLetter.map(({ headers }) => headers["warifu-reason"]);
    expect(reasons.sort()).toEqual(["CRASHED", ...handlerFailedReasons(3)]);
  });

  it("runs redeliveries in batches, in the order of their keys, and keeps only the side row of a poison message", async () => {
    const shop = await open();
    const [broker, stop] = [new FakeBroker(), new AbortController()];
    await shop.pool.query("CREATE TABLE ledger (n SERIAL, id TEXT)");
    const handler = withInboxBatch(createInbox({ redeliveryWindowMs: hour }), shop.pool, async (items, tx) => {
      const ids = items.map(({ message }) => message.id);
      await tx.query("INSERT INTO ledger (id) SELECT unnest($1::TEXT[])", [ids]);
      if (ids.includes("k0007")) await tx.query("SELECT 1 / 0");
      for (const item of items) item.complete();
    });
    const [keyed, others] = [numberedIds("k", 30), numberedIds('"e\\', 20)];
    broker.firstCount = 2;
    broker.expires = false;
    broker.send(keyed, { key: "k" });
    broker.send([...others, ...[...others].reverse()]);
    const logger = { warn: () => undefined };
    const options = { batchSize: 20, retryDelayMs: 10, maxAttempts: 2, unorderedAcrossWorkers: true, logger };
    const consumer = createConsumer({ name: "orders", broker, id: messageId(), handler, ...options });
    const running = consumer.run(stop.signal);
    await waitUntil(() => broker.counts.acked === 70).finally(() => stop.abort());
    await running;
    const ledger = (await shop.pool.query<{ id: string }>("SELECT id FROM ledger ORDER BY n")).rows.map(({ id }) => id);
    expect(ledger.filter((id) => keyed.includes(id))).toEqual(keyed.filter((id) => id !== "k0007"));
    expect(consumer.stats()).toMatchObject({ applied: 49, duplicates: 20, deadLettered: 1 });
    expect((await shop.pool.query("SELECT event_id FROM warifu_inbox WHERE consumer LIKE '%#%'")).rows).toEqual([{ event_id: "k0007" }]);
  });

  it("tells the messages at a reused position apart, also after the earlier record has expired", async () => {
    const shop = await open();
    const [broker, stop] = [new FakeBroker(), new AbortController()];
    const handler = withInbox(newInbox(), shop.pool, async (_, tx) => {
      await changeStock(tx, "item", -1);
    });
    const running = createConsumer({
      name: "orders", broker, id: ({ raw }) => String((raw as LogEntry).offset), handler,
    }).run(stop.signal);
    for (const [n, stamp] of ["t1", "t2", "t1", "t2"].entries()) {
      if (n === 3) await shop.pool.query("DELETE FROM warifu_inbox WHERE event_id = '0'");
      broker.send([stamp], { raw: new LogEntry(0, stamp) });
      await waitUntil(() => broker.counts.acked > n);
    }
    stop.abort();
    await running;
    await shop.expectQuantityAndRecords(98, 2); // the qualified ID and its reuse record
  });
}

/** The inbox's behavior, which is the same with every library. */

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { createConsumer, messageId, withInbox } from "../../src/consumer.js";
import { idempotent, transactional } from "../../src/fetch.js";
import { createInbox, transaction, type Database } from "../../src/pg.js";
import { sqlState } from "../../src/pg/retry.js";
import { FakeBroker } from "../consumer/setup.js";
import { startProxy } from "../pg/proxy.js";
import { hangTimeoutMs, waitUntil } from "../time.js";
import { max } from "./libraries.js";
import { event, failure, ignore, inbox, latch, outbox, type Fixture } from "./fixture.js";

const nothing = [[], 0];
const once = [["e"], 1];

export function inboxTests(fixture: Fixture): void {
  test.each(["read\\ committed", "serializable"])("concurrent duplicates have one effect at %s", async (level) => {
    const library = await fixture.connect({
      ...fixture.connection, options: `${fixture.connection.options} -c default_transaction_isolation=${level}`,
    });
    onTestFinished(() => library.close().then(ignore));
    const waiting = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'";
    const deliver = () =>
      inbox.run(library.db, event, async (tx) => {
        await library.insert(tx, "e");
        await waitUntil(async () => (await fixture.column(waiting)).length > 0);
      });
    const decisions = (await Promise.all(Array.from({ length: 8 }, deliver))).map((r) => r.decision);
    expect(decisions.sort()).toEqual([...Array<string>(7).fill("DUPLICATE"), "GRANTED"]);
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });

  test.each(["2026-01-02T03:04:05.000Z", `'$1' ? \\x00 "é" {a}`])("replays the result of the event %s", async (id) => {
    const sent = { ...event, id, digests: [{ scheme: "my_scheme", value: Uint8Array.of(0, 255) }] };
    const stored = { body: Uint8Array.of(0, 92, 255), contentType: "a/b", metadata: { snake_key: id } };
    await inbox.run(fixture.library.db, sent, () => stored);
    for (const db of [fixture.library.db, fixture.observer]) {
      expect(await inbox.run(db, sent, fixture.insert)).toMatchObject({ decision: "DUPLICATE", stored });
    }
    expect(await fixture.column("SELECT event_id FROM warifu_inbox")).toEqual([id]);
    expect((await inbox.run(fixture.library.db, { ...sent, digests: [] }, fixture.insert)).decision).toBe("MISMATCH");
    expect((await inbox.run(fixture.library.db, { ...event, time: new Date(0) }, fixture.insert)).decision).toBe("TOO_OLD");
    expect(await fixture.effectsAndRecordCount()).toEqual([[], 1]);
  });

  test("apply commits and rolls back with the caller's transaction", async () => {
    const undone = fixture.library.transaction((tx) => fixture.apply(tx, fixture.insert).then(() => Promise.reject(failure)));
    await expect(undone).rejects.toBe(failure);
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
    for (let i = 0; i < 2; i++) await fixture.library.transaction((tx) => fixture.apply(tx, fixture.insert));
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });

  test("a failed handler stores nothing, even if the caller commits", async () => {
    const handler = (tx: object) => fixture.insert(tx).then(() => Promise.reject(failure));
    await expect(fixture.run(handler)).rejects.toBe(failure);
    const caught = vi.fn();
    await fixture.library.transaction((tx) => fixture.apply(tx, handler).catch(caught)).catch(ignore);
    expect(caught).toHaveBeenCalledWith(failure);
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
  });

  const insertAndReject = (tx: object) => fixture.insert(tx).then(() => ({ outcome: "REJECTED" as const }));

  test("a rejection is stored without the handler's writes", async () => {
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      expect(await fixture.run(insertAndReject)).toMatchObject({ decision, stored: { outcome: "REJECTED" } });
    }
    expect(await fixture.effectsAndRecordCount()).toEqual([[], 1]);
  });

  test("a rejection undoes only its own writes in a transaction of the caller or of another event", async () => {
    const between = (id: string) => async (tx: object) => {
      await fixture.insert(tx, "before");
      const result = await fixture.apply(tx, insertAndReject, id);
      expect(result).toMatchObject({ decision: "GRANTED", stored: { outcome: "REJECTED" } });
      await fixture.insert(tx, "after");
    };
    await fixture.library.transaction(between("own"));
    await fixture.run(between("nested"));
    expect(await fixture.effectsAndRecordCount()).toEqual([["after", "after", "before", "before"], 3]);
  });

  test("a rejection after a failed nested event undoes both", async () => {
    const handler = async (tx: object) => {
      const rejection = await insertAndReject(tx);
      await fixture.apply(tx, () => Promise.reject(failure), "nested").catch(ignore);
      return rejection;
    };
    await fixture.library.transaction((tx) => fixture.apply(tx, handler, "own"));
    await fixture.run(handler);
    expect(await fixture.effectsAndRecordCount()).toEqual([[], 2]);
  });

  test("a rejection fails a transaction whose events run concurrently, instead of undoing another event", async () => {
    const [written, rejected] = [latch(), latch()];
    await fixture.library.transaction((tx) => Promise.allSettled([
      fixture.apply(tx, () => written.opened.then(() => insertAndReject(tx)), "a").finally(rejected.open),
      fixture.apply(tx, () => fixture.insert(tx).then(written.open).then(() => rejected.opened), "b"),
    ])).catch(ignore);
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
  });

  test("an accepted event makes no round trip for undoing a rejection", async () => {
    const proxy = await startProxy(fixture.connection.host, fixture.connection.port);
    const library = await fixture.connect({ ...fixture.connection, host: "127.0.0.1", port: proxy.port });
    onTestFinished(() => library.close().then(() => proxy.stop()));
    const roundTrips = async (keepRejectedWrites: boolean, id: string): Promise<number> => {
      const before = proxy.roundTrips();
      await createInbox({ redeliveryWindowMs: 1000, keepRejectedWrites }).run(library.db, { ...event, id }, ignore);
      return proxy.roundTrips() - before;
    };
    await roundTrips(false, "connects and prepares");
    expect(await roundTrips(false, "undoing")).toBe(await roundTrips(true, "keeping"));
  });

  test("nested transactions and nested events stay inside the event's transaction", async () => {
    const handler = async (tx: object): Promise<void> => {
      await fixture.library.nested(
        tx, (inner) => fixture.insert(inner, "undone").then(() => fixture.raw(inner, "SELECT 1/0")),
      ).catch(ignore);
      await fixture.library.nested(tx, (inner) => fixture.apply(inner, (t) => fixture.insert(t, "nested"), "nested"));
      await fixture.apply(tx, fixture.insert, "direct");
    };
    await expect(fixture.run((tx) => handler(tx).then(() => Promise.reject(failure)))).rejects.toBe(failure);
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
    for (let i = 0; i < 3; i++) await fixture.run(handler);
    expect(await fixture.effectsAndRecordCount()).toEqual([["e", "nested"], 3]);
  });

  test("a swallowed SQL error fails the delivery", async () => {
    const swallow = (tx: object) => fixture.insert(tx).then(() => fixture.raw(tx, "SELECT 1/0")).catch(ignore);
    expect(await fixture.run(swallow).catch(sqlState)).toBe("25P02");
    // After a failed SAVEPOINT, TypeORM sends a full ROLLBACK, after which writes would commit.
    await expect(fixture.run(async (tx) => {
      await swallow(tx);
      await fixture.library.nested(tx, fixture.insert).catch(ignore);
      await fixture.insert(tx);
    })).rejects.toThrow();
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
  });

  test("a query that fails just before the COMMIT never loses an accepted event", async () => {
    let late: Promise<void> | undefined;
    const result = await fixture.run(async (tx) => {
      await fixture.insert(tx);
      late ??= fixture.raw(tx, "DO 'BEGIN PERFORM pg_sleep(0.01); END'").then(() => fixture.raw(tx, "SELECT 1/0")).catch(ignore);
    }).catch(ignore);
    await late;
    expect(await fixture.effectsAndRecordCount()).toEqual(result?.accepted ? once : nothing);
  });

  test("the other branches of a failed Promise.all commit nothing", async () => {
    const branches: Promise<void>[] = [];
    const write = async (tx: object): Promise<void> => {
      for (let i = 0; i < 10; i++) await fixture.insert(tx).catch(ignore);
    };
    await expect(fixture.run(async (tx) => {
      branches.push(write(tx), write(tx), write(tx), fixture.library.nested(tx, write).then(ignore));
      await Promise.all([...branches, fixture.insert(tx).then(() => Promise.reject(failure))]);
    })).rejects.toThrow();
    await Promise.allSettled(branches);
    await fixture.run(fixture.insert);
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });

  describe("inbox.run", () => lateWorkTests(fixture, (work) => fixture.run(work)));
  describe("transaction", () => lateWorkTests(fixture, (work) => transaction(fixture.library.db, work)));

  test.each([true, false])("an unfinished nested transaction does not affect later ones (handler throws: %s)", async (throws) => {
    const [entered, resume] = [latch(), latch()];
    let nested: Promise<unknown> | undefined;
    const result = await fixture.run(async (tx) => {
      await fixture.insert(tx);
      nested ??= fixture.library.nested(tx, async (inner) => {
        entered.open();
        await resume.opened;
        await fixture.insert(inner, "late");
      }).catch(ignore);
      await entered.opened;
      if (throws) throw failure;
    }).catch(ignore);
    // It ends while every connection is inside another event's savepoint, which may have the same name.
    let waiting = 0;
    const other = async (inner: object): Promise<void> => {
      await fixture.insert(inner, "other");
      if (++waiting === max) resume.open();
      await nested;
    };
    await Promise.all(Array.from({ length: max }, (_, i) =>
      inbox.run(
        fixture.library.db, { consumer: "other", id: String(i) }, (tx) => fixture.library.nested(tx, other).then(ignore),
      )));
    expect(await fixture.column("DELETE FROM ledger WHERE event_id = 'other' RETURNING 1")).toHaveLength(max);
    await fixture.column("DELETE FROM warifu_inbox WHERE consumer = 'other'");
    expect(await fixture.effectsAndRecordCount()).toEqual(result?.accepted ? once : nothing);
    await inbox.run(fixture.observer, event, (tx) => tx.query("INSERT INTO ledger (event_id) VALUES ('e')").then(ignore));
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });

  test("a handler that ignores its signal loses its transaction", async () => {
    const [abort, resume] = [new AbortController(), latch()];
    let handling: Promise<void> | undefined;
    const handler = async (tx: object): Promise<void> => {
      await fixture.insert(tx, "early");
      abort.abort();
      await resume.opened;
      await fixture.insert(tx, "late");
    };
    await expect(fixture.run((tx) => (handling = handler(tx)), abort.signal)).rejects.toMatchObject({ kind: "CANCELED" });
    await fixture.run(fixture.insert);
    resume.open();
    await expect(handling).rejects.toThrow();
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });

  test("a raw ROLLBACK does not repeat later writes at the next delivery", async () => {
    const handler = async (tx: object): Promise<void> => {
      await fixture.raw(tx, "DO 'BEGIN PERFORM pg_sleep(0.002); END'");
      await fixture.raw(tx, "ROLLBACK");
      await fixture.insert(tx);
    };
    await expect(fixture.run(handler)).rejects.toThrow();
    expect(["IN_DOUBT", "GRANTED"]).toContain((await fixture.run(fixture.insert)).decision);
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });

  test.each(["raise 40001", "raise 40P01", "raise 55P03", "defer 40001"])("retries after the library's error for %s", async (first) => {
    let runs = 0;
    await fixture.run((tx) => fixture.insert(tx, ++runs === 1 ? first : "e"));
    expect([runs, await fixture.effectsAndRecordCount()]).toEqual([2, once]);
  });

  test.each(["raise 23505", "defer 23505", "defer P0001"])("does not retry after %s", async (id) => {
    const handler = vi.fn((tx: object) => fixture.insert(tx, id));
    await expect(fixture.run(handler)).rejects.toThrow();
    expect([handler.mock.calls.length, await fixture.effectsAndRecordCount()]).toEqual([1, nothing]);
  });

  test.each(["during", "between"])("retries after losing the connection %s queries", async (when) => {
    const kill = `SELECT pg_terminate_backend(pid, ${hangTimeoutMs}) FROM pg_locks JOIN pg_database AS d ON d.oid = database
      WHERE datname = current_database() AND relation = 'ledger'::regclass AND mode = 'RowExclusiveLock'`;
    let runs = 0;
    await fixture.run(async (tx) => {
      await fixture.insert(tx);
      if (++runs === 1) await (when === "during" ? fixture.raw(tx, kill) : fixture.column(kill));
    });
    expect([runs, await fixture.effectsAndRecordCount()]).toEqual([2, once]);
  });

  test("rejects a pool or an ended transaction as a transaction, and a transaction as a pool", async () => {
    await expect(fixture.apply(fixture.library.db, fixture.insert)).rejects.toThrow(TypeError);
    await expect(outbox.write(fixture.library.db, {})).rejects.toThrow(TypeError);
    let ended = {};
    await fixture.library.transaction(async (tx) => {
      ended = tx;
      await expect(inbox.run(tx as Database, event, fixture.insert)).rejects.toThrow(TypeError);
    });
    await expect(fixture.apply(ended, fixture.insert)).rejects.toThrow();
    await expect(outbox.write(ended, {})).rejects.toThrow();
    expect([await fixture.effectsAndRecordCount(), await fixture.column("SELECT id FROM warifu_outbox")]).toEqual([nothing, []]);
  });

  test("sweeps expired records", async () => {
    for (const id of ["a", "b", "kept"]) await inbox.run(fixture.library.db, { ...event, id }, ignore);
    await fixture.column("UPDATE warifu_inbox SET expires_at = now() - INTERVAL '1 day' WHERE event_id <> 'kept'");
    expect(await inbox.sweep(fixture.library.db)).toBe(2);
    expect(await fixture.effectsAndRecordCount()).toEqual([[], 1]);
  });

  test("runs the consumer loop, with its attempt counts", async () => {
    const [broker, stop] = [new FakeBroker(), new AbortController()];
    let counts: unknown[] = [];
    const handler = withInbox(inbox, fixture.library.db, async (_, tx) => {
      counts = await fixture.column("SELECT metadata FROM warifu_inbox");
      await fixture.insert(tx);
    });
    broker.firstCount = 2;
    broker.send(["e"]);
    const running = createConsumer({ name: "orders", broker, id: messageId(), handler, logger: { warn: ignore } }).run(stop.signal);
    await waitUntil(() => broker.counts.acked === 1).finally(() => stop.abort());
    await running;
    expect([counts, await fixture.effectsAndRecordCount()]).toEqual([["1"], once]);
  });

  test("defers the consumer loop's duplicates of an event that has failed for good", async () => {
    const [broker, stop] = [new FakeBroker(), new AbortController()];
    const handler = withInbox(inbox, fixture.library.db, () => Promise.reject(new Error("bad")));
    broker.firstCount = 2;
    broker.send(["e", "e"]);
    const options = { maxAttempts: 2, retryDelayMs: 10, logger: { warn: ignore } };
    const consumer = createConsumer({ name: "orders", broker, id: messageId(), handler, ...options });
    const running = consumer.run(stop.signal);
    await waitUntil(() => broker.counts.acked === 2).finally(() => stop.abort());
    await running;
    expect(consumer.stats()).toMatchObject({ failures: 2, deadLettered: 2 });
  });

  test("a 422 after a caught SQL error is stored without the writes", async () => {
    const backend = transactional<object>({ apply: (e, run, options) => inbox.run(fixture.library.db, e, run, options) });
    const serve = idempotent({ backend, consumer: "api", principal: () => "ada" }, async (request) => {
      await fixture.insert(backend.txOf(request)!);
      await fixture.insert(backend.txOf(request)!, "raise 23505").catch(ignore);
      return new Response("taken", { status: 422 });
    });
    const response = await serve(new Request("http://localhost/orders", { method: "POST", headers: { "Idempotency-Key": "k" } }));
    expect([response.status, await fixture.effectsAndRecordCount()]).toEqual([422, [[], 1]]);
  });

  test("stores an HTTP response with the handler's writes", async () => {
    const backend = transactional<object>({ apply: (e, run, options) => inbox.run(fixture.library.db, e, run, options) });
    const statuses = [500, 201];
    const serve = idempotent({ backend, consumer: "api", principal: () => "ada" }, async (request) => {
      await fixture.insert(backend.txOf(request)!);
      return new Response("done", { status: statuses.shift() ?? 200 });
    });
    for (const status of [500, 201, 201]) {
      const response = await serve(new Request("http://localhost/orders", { method: "POST", headers: { "Idempotency-Key": "k" } }));
      expect([response.status, await response.text()]).toEqual([status, "done"]);
    }
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });
}

function lateWorkTests(fixture: Fixture, run: (work: (tx: object) => Promise<void>) => Promise<unknown>): void {
  const block = (tx: object) => fixture.raw(tx, "DO 'BEGIN PERFORM pg_advisory_xact_lock(7); END'").catch(ignore);
  const blocked = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";

  /** Fails a handler after `start` has called `block`, and calls `late` while that holds up the ROLLBACK. */
  async function expectNothing(start: (tx: object) => Promise<unknown>, late: (tx: object) => unknown): Promise<void> {
    const [holder, failing] = [await fixture.observer.connect(), latch()];
    onTestFinished(() => holder.release(true));
    await holder.query("SELECT pg_advisory_lock(7)");
    const left: unknown[] = [];
    const running = run(async (tx) => {
      await fixture.insert(tx);
      left.push(start(tx).catch(ignore), failing.opened.then(() => late(tx)).catch(ignore));
      await waitUntil(async () => (await fixture.column(blocked)).length > 0);
      setTimeout(failing.open, 10);
      throw failure;
    }).catch(ignore);
    await failing.opened;
    await holder.query("SELECT pg_sleep(0.01), pg_advisory_unlock(7)");
    await Promise.all(left);
    expect([await running, await fixture.effectsAndRecordCount()]).toEqual([undefined, nothing]);
  }

  test("queries that arrive while the ROLLBACK waits commit nothing", () =>
    expectNothing(block, (tx) => Promise.allSettled([fixture.insert(tx), fixture.library.nested(tx, fixture.insert)])));

  test("a nested transaction that ends while the ROLLBACK waits commits nothing", () => {
    const resume = latch();
    return expectNothing((tx) => fixture.library.nested(tx, (inner) => Promise.race([block(inner), resume.opened])), resume.open);
  });
}

export function caughtErrorTests(fixture: Fixture): void {
  const handlers = Object.entries({
    JavaScript: (tx: object) => fixture.insert(tx, "bad").then(() => Promise.reject(failure)),
    SQL: (tx: object) => fixture.insert(tx, "raise 23505"),
  });

  test.each(handlers)("the commit fails after a caught %s error in apply", async (_, handler) => {
    await expect(fixture.library.transaction(async (tx) => {
      await fixture.apply(tx, fixture.insert);
      for (const id of ["a", "b"]) await fixture.apply(tx, handler, id).catch(ignore);
    })).rejects.toThrow();
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
  });

  test.each(handlers)("a nested transaction contains a caught %s error in apply", async (_, handler) => {
    await fixture.library.transaction(async (tx) => {
      await fixture.apply(tx, fixture.insert);
      await fixture.library.nested(tx, (inner) => fixture.apply(inner, handler, "bad")).catch(ignore);
    });
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });
}

/**
 * Tests concurrent and canceled transactions of the inbox, which records an event in the same transaction as its effect.
 * A shop starts with 100 items, and `event(id, -3)` takes three. A quantity of 97 with 1 record therefore means one effect.
 */

import pg from "pg";
import { expect, test, vi } from "vitest";
import type { ConnectionPool, InboxResult, PooledClient } from "../../src/pg.js";
import { isRetryable } from "../../src/pg.js";
import { thrownBy } from "./apply.js";
import { reportsStatus } from "./postgres.js";
import type { OpenShop, Shop } from "./shop.js";
import { bodyOf, deliver, newInbox, waitForBlockedLock } from "./shop.js";
import { changeStock, event } from "./stock.js";

const levels = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const cases = levels.flatMap((level) => [true, false].map((commits) => ({ level, commits })));

export function waitTests(open: OpenShop): void {
  test.each(cases)(
    "a second transaction waits for the first, and the event has one effect: $level, first commits: $commits",
    async ({ level, commits }) => {
      const shop = await open();
      const second = await resultOfBlockedTransaction(shop, level, commits);
      if (!commits) expect(second).toMatchObject({ decision: "GRANTED" });
      else if (level !== "READ COMMITTED") expect(isRetryable(second)).toBe(true);
      else expect([second, bodyOf(second as InboxResult)]).toMatchObject([{ decision: "DUPLICATE" }, "changed by -3"]);
      await shop.expectQuantityAndRecords(97, 1);
    },
  );

  test.each(levels)("16 concurrent runs at %s have one effect", async (level) => {
    const shop = await open();
    const options = `${shop.connection.options} -c default_transaction_isolation=${level.toLowerCase().replace(" ", "\\ ")}`;
    const pool = new pg.Pool({ ...shop.connection, options, max: 8 });
    const results = await Promise.all(Array.from({ length: 16 }, () => deliver(pool, "E42", -3)));
    await pool.end();
    expect(results.map((r) => r.decision).sort()).toEqual([...Array<string>(15).fill("DUPLICATE"), "GRANTED"]);
    await shop.expectQuantityAndRecords(97, 1);
  });

  test("the caller's lock_timeout limits the wait for another transaction, with a retryable error", async () => {
    const shop = await open();
    await shop.inTransaction(async (first) => {
      await newInbox().apply(first, event("E42", -3), () => undefined);
      await shop.inTransaction(async (second) => {
        await second.query("SET LOCAL lock_timeout = '20ms'");
        const error = await thrownBy(newInbox().apply(second, event("E42", -3), () => undefined));
        expect([(error as { code?: unknown }).code, isRetryable(error)]).toEqual(["55P03", true]);
      });
    });
  });

  test("run retries a lost or failed COMMIT without a second effect, up to the attempt limit", async () => {
    const shop = await open();
    const run = (id: string, pool: FaultyCommitPool): Promise<InboxResult> =>
      newInbox({ attempts: 4 }).run(pool, event(id, -3), (tx) => changeStock(tx, "item", -3));
    const losesFirstResponse = new FaultyCommitPool(shop.pool, async (commit, transaction) => {
      const result = await commit();
      if (transaction === 1) throw new Error("something about the reply");
      return result;
    });
    expect(await run("E1", losesFirstResponse)).toMatchObject({ decision: "DUPLICATE", accepted: true });
    expect(losesFirstResponse.transactions).toBe(2);
    await shop.expectQuantityAndRecords(97, 1);

    const alwaysFails = new FaultyCommitPool(
      shop.pool, () => Promise.reject(Object.assign(new Error("serialize"), { code: "40001" })),
    );
    const error = await thrownBy(run("E2", alwaysFails));
    expect(error).toMatchObject({ kind: "UNAVAILABLE", notApplied: false, detail: "gave up after 4 transactions: serialize" });
    expect([isRetryable(error), alwaysFails.transactions]).toEqual([true, 4]);

    const rollsBack = new FaultyCommitPool(shop.pool, (_, __, tx) => tx.query("ROLLBACK"));
    expect(await thrownBy(run("E2", rollsBack))).toMatchObject({ kind: "UNAVAILABLE" });
    expect(rollsBack.transactions).toBe(4);

    const closed = { connect: () => Promise.reject(new Error("no such database")) };
    await expect(newInbox().run(closed, event("E2", -3), () => undefined)).rejects.toThrow("no such database");
    await shop.expectQuantityAndRecords(97, 1);
  });

  test("an abort during the handler rolls back, and an earlier abort takes no connection", async () => {
    const shop = await open();
    const caller = new AbortController();
    const run = newInbox().run(
      shop.pool,
      event("E1", -3),
      async (tx, signal) => {
        const done = await changeStock(tx, "item", -3);
        caller.abort(new Error("left"));
        expect(signal.aborted).toBe(true);
        return done;
      },
      { signal: caller.signal },
    );
    expect(await thrownBy(run)).toMatchObject({ kind: "CANCELED", notApplied: true, cause: { message: "left" } });
    expect(shop.pool.idleCount).toBe(1); // it was rolled back, not closed
    const connect = vi.fn();
    const late = AbortSignal.abort(new DOMException("late", "TimeoutError"));
    const none = thrownBy(newInbox().run({ connect }, event("E1", -3), () => undefined, { signal: late }));
    expect(await none).toMatchObject({ kind: "UNAVAILABLE", notApplied: true });
    expect(connect).not.toHaveBeenCalled();
    await shop.expectQuantityAndRecords(100, 0);
    expect((await deliver(shop.pool, "E1", -3)).decision).toBe("GRANTED");
  });

  test("an abort during a lock wait returns immediately and closes the connection", async () => {
    const shop = await open();
    await shop.inTransaction(async (first) => {
      await newInbox().apply(first, event("E1", -3), (tx) => changeStock(tx, "item", -3));
      const caller = new AbortController();
      const ran = vi.fn();
      const second = thrownBy(newInbox().run(shop.pool, event("E1", -3), ran, { signal: caller.signal }));
      await waitForBlockedLock(shop, "locktype = 'transactionid'");
      caller.abort();
      expect(await second).toMatchObject({ kind: "CANCELED", notApplied: true });
      // The handler did not run, and only the first transaction's connection is left.
      expect([ran.mock.calls.length, shop.pool.totalCount]).toEqual([0, 1]);
      await first.query("COMMIT");
    });
    await shop.expectQuantityAndRecords(97, 1);
  });

  test("an abort while waiting for a connection does not leak it", async () => {
    const shop = await open();
    const pool = new pg.Pool({ ...shop.connection, max: 1 });
    const only = await pool.connect();
    const caller = new AbortController();
    const run = thrownBy(newInbox().run(pool, event("E1", -3), () => undefined, { signal: caller.signal }));
    await Promise.resolve();
    caller.abort();
    expect(await run).toMatchObject({ kind: "CANCELED" });
    only.release();
    expect((await deliver(pool, "E1", -3)).decision).toBe("GRANTED");
    await pool.end();
  });

  test("an abort during COMMIT waits for its outcome", async () => {
    const shop = await open();
    const key = 4200;
    // A deferred trigger makes COMMIT wait for an advisory lock that the test holds.
    await shop.observer.query(`
      CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(${String(key)}); RETURN NULL; END $$;
      CREATE CONSTRAINT TRIGGER waits AFTER UPDATE ON stock DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()`);
    await shop.inTransaction(async (holder) => {
      await holder.query("SELECT pg_advisory_xact_lock($1)", [key]);
      const caller = new AbortController();
      const run = newInbox().run(shop.pool, event("E1", -3), (tx) => changeStock(tx, "item", -3), { signal: caller.signal });
      await waitForBlockedLock(shop, `locktype = 'advisory' AND objid = ${String(key)}`);
      caller.abort();
      expect(await Promise.race([run, shop.observer.query("SELECT 'still waiting' AS run")])).toMatchObject({
        rows: [{ run: "still waiting" }],
      });
      await holder.query("ROLLBACK");
      expect((await run).decision).toBe("GRANTED");
    });
    await shop.expectQuantityAndRecords(97, 1);
  });

  test("nothing can commit after a handler fails with a query still running", async () => {
    const shop = await open();
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    try {
      await shop.inTransaction(async (holder) => {
        await holder.query("SELECT pg_advisory_xact_lock(4300)");
        await shop.inTransaction(async (tx) => {
          const apply = thrownBy(
            newInbox().apply(tx, event("E1", -3), async () => {
              await changeStock(tx, "item", -3);
              tx.query("SELECT pg_advisory_xact_lock(4300)").catch(() => undefined);
              throw new Error("failed");
            }),
          );
          await waitForBlockedLock(shop, "locktype = 'advisory' AND objid = 4300");
          // The inbox waits 5 s for each cleanup statement. Without the driver's status, it runs one more, which checks whether
          // the transaction is open.
          await vi.advanceTimersByTimeAsync(reportsStatus ? 5000 : 10_000);
          expect(await apply).toMatchObject({ message: "failed" });
          await holder.query("ROLLBACK");
          expect(isRetryable(await thrownBy(tx.query("COMMIT")))).toBe(true); // the connection was closed
        });
      });
    } finally {
      vi.useRealTimers();
    }
    await shop.expectQuantityAndRecords(100, 0);
  });
}

/** Blocks a second transaction on a first one, ends the first, and returns the second one's result or error. */
async function resultOfBlockedTransaction(shop: Shop, level: string, commits: boolean): Promise<unknown> {
  const take = (tx: pg.PoolClient): Promise<InboxResult> =>
    newInbox().apply(tx, event("E1", -3), () => changeStock(tx, "item", -3));
  return shop.inTransaction(async (first) =>
    shop.inTransaction(async (second) => {
      await second.query(`SET TRANSACTION ISOLATION LEVEL ${level}`);
      const { rows } = await second.query<{ pid: number }>("SELECT pg_backend_pid() AS pid"); // takes the snapshot, too
      await take(first);
      const waiting = take(second).catch((error: unknown) => error);
      await waitForBlockedLock(shop, `pid = ${String(rows[0]?.pid)}`);
      await first.query(commits ? "COMMIT" : "ROLLBACK");
      const result = await waiting;
      if (!(result instanceof Error)) await second.query("COMMIT");
      return result;
    }),
  );
}

type QueryResult = Awaited<ReturnType<PooledClient["query"]>>;

/** A pool that replaces COMMIT with a callback, and counts transactions. */
class FaultyCommitPool implements ConnectionPool {
  transactions = 0;

  constructor(
    private readonly pool: pg.Pool,
    private readonly commit: (commit: () => Promise<QueryResult>, transaction: number, tx: PooledClient) => Promise<QueryResult>,
  ) {}

  async connect(): Promise<PooledClient> {
    const tx = await this.pool.connect();
    const transaction = ++this.transactions;
    return {
      query: (text, values) => {
        const run = (): Promise<QueryResult> => tx.query(text, values);
        return text === "COMMIT" ? this.commit(run, transaction, tx) : run();
      },
      release: (destroy) => {
        tx.release(destroy);
      },
    };
  }
}

import pg from "pg";
import { expect, test, vi } from "vitest";
import type { ConnectionPool, InboxResult, PooledClient } from "../../src/pg.js";
import { isRetryable } from "../../src/pg.js";
import { thrownBy } from "./apply.js";
import { reportsStatus } from "./postgres.js";
import type { OpenShop, Shop } from "./shop.js";
import { bodyOf, deliver, inbox, untilWaits } from "./shop.js";
import { change, event } from "./stock.js";

const levels = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const cases = levels.flatMap((level) => [true, false].map((commits) => ({ level, commits })));

export function waitTests(open: OpenShop): void {
  test.each(cases)("$level, the first one commits: $commits", async ({ level, commits }) => {
    const shop = await open();
    const second = await secondAfter(shop, level, commits);
    if (!commits) expect(second).toMatchObject({ decision: "GRANTED" });
    else if (level !== "READ COMMITTED") expect(isRetryable(second)).toBe(true);
    else expect([second, bodyOf(second as InboxResult)]).toMatchObject([{ decision: "DUPLICATE" }, "changed by -3"]); // told so above
    await shop.want(97, 1);
  });

  test.each(levels)("16 runs at once at %s have one effect", async (level) => {
    const shop = await open();
    const options = `${shop.place.options} -c default_transaction_isolation=${level.toLowerCase().replace(" ", "\\ ")}`;
    const pool = new pg.Pool({ ...shop.place, options, max: 8 });
    const results = await Promise.all(Array.from({ length: 16 }, () => deliver(pool, "E42", -3)));
    await pool.end();
    expect(results.map((r) => r.decision).sort()).toEqual([...Array<string>(15).fill("DUPLICATE"), "GRANTED"]);
    await shop.want(97, 1);
  });

  test("how long a transaction waits is for the caller to bound", async () => {
    const shop = await open();
    await shop.inTransaction(async (first) => {
      await inbox().apply(first, event("E42", -3), () => undefined);
      await shop.inTransaction(async (second) => {
        await second.query("SET LOCAL lock_timeout = '20ms'");
        const error = await thrownBy(inbox().apply(second, event("E42", -3), () => undefined));
        expect([(error as { code?: unknown }).code, isRetryable(error)]).toEqual(["55P03", true]); // pg's errors have it
      });
    });
  });

  test("a COMMIT whose answer is lost is found out, one that fails is done again, a bounded number of times", async () => {
    const shop = await open();
    const run = (id: string, pool: Faulty): Promise<InboxResult> =>
      inbox({ attempts: 4 }).run(pool, event(id, -3), (tx) => change(tx, "item", -3));
    const lost = new Faulty(shop.pool, async (commit, begun) => {
      const answer = await commit();
      if (begun === 1) throw new Error("something about the reply");
      return answer;
    });
    expect(await run("E1", lost)).toMatchObject({ decision: "DUPLICATE", accepted: true });
    expect(lost.begun).toBe(2);
    await shop.want(97, 1);

    const never = new Faulty(shop.pool, () => Promise.reject(Object.assign(new Error("serialize"), { code: "40001" })));
    const error = await thrownBy(run("E2", never));
    expect(error).toMatchObject({ kind: "UNAVAILABLE", notApplied: false, detail: "gave up after 4 transactions: serialize" });
    expect([isRetryable(error), never.begun]).toEqual([true, 4]);

    const undone = new Faulty(shop.pool, (_, __, tx) => tx.query("ROLLBACK"));
    expect(await thrownBy(run("E2", undone))).toMatchObject({ kind: "UNAVAILABLE" });
    expect(undone.begun).toBe(4);

    const closed = { connect: () => Promise.reject(new Error("no such database")) };
    await expect(inbox().run(closed, event("E2", -3), () => undefined)).rejects.toThrow("no such database");
    await shop.want(97, 1);
  });

  test("a signal that is aborted during the handler commits nothing, and one before asks nothing", async () => {
    const shop = await open();
    const caller = new AbortController();
    const run = inbox().run(
      shop.pool,
      event("E1", -3),
      async (tx, signal) => {
        const done = await change(tx, "item", -3);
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
    const none = thrownBy(inbox().run({ connect }, event("E1", -3), () => undefined, { signal: late }));
    expect(await none).toMatchObject({ kind: "UNAVAILABLE", notApplied: true });
    expect(connect).not.toHaveBeenCalled();
    await shop.want(100, 0);
    expect((await deliver(shop.pool, "E1", -3)).decision).toBe("GRANTED");
  });

  test("a caller that leaves while its transaction waits is let go at once, and its connection closed", async () => {
    const shop = await open();
    await shop.inTransaction(async (first) => {
      await inbox().apply(first, event("E1", -3), (tx) => change(tx, "item", -3));
      const caller = new AbortController();
      const ran = vi.fn();
      const second = thrownBy(inbox().run(shop.pool, event("E1", -3), ran, { signal: caller.signal }));
      await untilWaits(shop, "locktype = 'transactionid'");
      caller.abort();
      expect(await second).toMatchObject({ kind: "CANCELED", notApplied: true });
      expect([ran.mock.calls.length, shop.pool.totalCount]).toEqual([0, 1]);
      await first.query("COMMIT");
    });
    await shop.want(97, 1);
  });

  test("a caller that leaves while it waits for a connection leaves none behind", async () => {
    const shop = await open();
    const pool = new pg.Pool({ ...shop.place, max: 1 });
    const only = await pool.connect();
    const caller = new AbortController();
    const run = thrownBy(inbox().run(pool, event("E1", -3), () => undefined, { signal: caller.signal }));
    await Promise.resolve();
    caller.abort();
    expect(await run).toMatchObject({ kind: "CANCELED" });
    only.release();
    expect((await deliver(pool, "E1", -3)).decision).toBe("GRANTED");
    await pool.end();
  });

  test("a caller that leaves in the middle of a COMMIT does not cut it short", async () => {
    const shop = await open();
    const key = 4200;
    await shop.other.query(`
      CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(${String(key)}); RETURN NULL; END $$;
      CREATE CONSTRAINT TRIGGER waits AFTER UPDATE ON stock DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()`);
    await shop.inTransaction(async (holder) => {
      await holder.query("SELECT pg_advisory_xact_lock($1)", [key]);
      const caller = new AbortController();
      const run = inbox().run(shop.pool, event("E1", -3), (tx) => change(tx, "item", -3), { signal: caller.signal });
      await untilWaits(shop, `locktype = 'advisory' AND objid = ${String(key)}`);
      caller.abort();
      expect(await Promise.race([run, shop.other.query("SELECT 'still waiting' AS run")])).toMatchObject({
        rows: [{ run: "still waiting" }],
      });
      await holder.query("ROLLBACK");
      expect((await run).decision).toBe("GRANTED");
    });
    await shop.want(97, 1);
  });

  test("a handler that fails and leaves a query open has nothing that could be committed", async () => {
    const shop = await open();
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    try {
      await shop.inTransaction(async (holder) => {
        await holder.query("SELECT pg_advisory_xact_lock(4300)");
        await shop.inTransaction(async (tx) => {
          const apply = thrownBy(
            inbox().apply(tx, event("E1", -3), async () => {
              await change(tx, "item", -3);
              tx.query("SELECT pg_advisory_xact_lock(4300)").catch(() => undefined);
              throw new Error("failed");
            }),
          );
          await untilWaits(shop, "locktype = 'advisory' AND objid = 4300");
          // Without the driver's status, the inbox first waits for the database to say whether the transaction is open.
          await vi.advanceTimersByTimeAsync(reportsStatus ? 5000 : 10_000);
          expect(await apply).toMatchObject({ message: "failed" });
          await holder.query("ROLLBACK");
          expect(isRetryable(await thrownBy(tx.query("COMMIT")))).toBe(true); // there is no connection any more
        });
      });
    } finally {
      vi.useRealTimers();
    }
    await shop.want(100, 0);
  });
}

/** Has a second transaction wait for a first one, which then ends; returns what the second came to. */
async function secondAfter(shop: Shop, level: string, commits: boolean): Promise<unknown> {
  const take = (tx: pg.PoolClient): Promise<InboxResult> =>
    inbox().apply(tx, event("E1", -3), () => change(tx, "item", -3));
  return shop.inTransaction(async (first) =>
    shop.inTransaction(async (second) => {
      await second.query(`SET TRANSACTION ISOLATION LEVEL ${level}`);
      const { rows } = await second.query<{ pid: number }>("SELECT pg_backend_pid() AS pid"); // takes the snapshot, too
      await take(first);
      const waiting = take(second).catch((error: unknown) => error);
      await untilWaits(shop, `pid = ${String(rows[0]?.pid)}`);
      await first.query(commits ? "COMMIT" : "ROLLBACK");
      const result = await waiting;
      if (!(result instanceof Error)) await second.query("COMMIT");
      return result;
    }),
  );
}

type Answer = Awaited<ReturnType<PooledClient["query"]>>;

/** A pool whose COMMIT does something else. */
class Faulty implements ConnectionPool {
  begun = 0;

  constructor(
    private readonly pool: pg.Pool,
    private readonly commit: (commit: () => Promise<Answer>, begun: number, tx: PooledClient) => Promise<Answer>,
  ) {}

  async connect(): Promise<PooledClient> {
    const tx = await this.pool.connect();
    const begun = ++this.begun;
    return {
      query: (text, values) => {
        const run = (): Promise<Answer> => tx.query(text, values);
        return text === "COMMIT" ? this.commit(run, begun, tx) : run();
      },
      release: (destroy) => {
        tx.release(destroy);
      },
    };
  }
}

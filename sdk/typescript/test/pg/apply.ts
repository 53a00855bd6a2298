import type pg from "pg";
import { expect, test } from "vitest";
import { dispositionOf } from "../../src/api/disposition.js";
import type { Completion, Stored } from "../../src/api/event.js";
import type { Inbox, TransactionClient } from "../../src/pg.js";
import { createInbox } from "../../src/pg.js";
import { WarifuError } from "../../src/api/error.js";
import { reject, retryable } from "../../src/do/handler-error.js";
import { reportsStatus } from "./postgres.js";
import type { OpenShop, Shop } from "./shop.js";
import { bodyOf, deliver, hour, inbox } from "./shop.js";
import { change, event } from "./stock.js";

/** How a handler fails after it has made its effect. */
const failures: Readonly<Record<string, () => Completion>> = {
  error: () => {
    throw new Error("broken");
  },
  "no error object": () => {
    throw "broken";
  },
  retryable: () => {
    throw retryable(new Error("broken"));
  },
  "another's refusal": () => {
    throw new WarifuError({ op: "claim", kind: "INVALID" });
  },
  "too much metadata": () => ({ metadata: { a: "x".repeat(4096) } }),
  "no such outcome": () => JSON.parse('{"outcome":"FINE"}') as Completion, // what JavaScript's callers may return
};

export function applyTests(open: OpenShop): void {
  test("64 deliveries of one event at once", async () => {
    const shop = await open();
    const results = await Promise.all(Array.from({ length: 64 }, () => deliver(shop.pool, "E42", -3)));
    expect(results.map((r) => r.decision).sort()).toEqual([...Array<string>(63).fill("DUPLICATE"), "GRANTED"]);
    for (const r of results) expect([r.accepted, bodyOf(r)]).toEqual([true, "changed by -3"]);
    await shop.want(97, 1);
  });

  test.each([false, true])("a COMMIT after a failure leaves nothing of the event (undoRejected: %s)", async (undoRejected) => {
    const shop = await open();
    const box = inbox({ undoRejected });
    for (const [id, fail] of Object.entries(failures)) {
      const error: unknown = await shop.inTransaction(async (tx) => {
        const thrown = await thrownBy(
          box.apply(tx, event(id, -3), async () => {
            await change(tx, "item", -3);
            return fail();
          }),
        );
        expect((await tx.query("COMMIT")).command).toBe("ROLLBACK");
        return thrown;
      });
      // What a handler met elsewhere says nothing of this message.
      const dead = id === "too much metadata" || id === "no such outcome";
      expect([id, dispositionOf(error).kind]).toEqual([id, dead ? "DEAD_LETTER" : "NACK"]);
    }
    await shop.want(100, 0);
    for (const id of Object.keys(failures)) expect((await deliver(shop.pool, id, -3)).decision).toBe("GRANTED");
    const n = Object.keys(failures).length;
    await shop.want(100 - 3 * n, n);
  });

  test("a handler that swallows the error of a statement has nothing that could be committed", async () => {
    const shop = await open();
    const run = inbox().run(shop.pool, event("E1", -3), async (tx) => {
      await tx.query("UPDATE nothing SET quantity = 0").catch(() => undefined);
    });
    await expect(run).rejects.toMatchObject({ code: "25P02" });
    await shop.want(100, 0);
  });

  test.each([
    { undoRejected: true, left: 100 },
    { undoRejected: false, left: 97 },
  ])("changes before a rejection, $undoRejected: $left", async ({ undoRejected, left }) => {
    const shop = await open();
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      const result = await inbox({ undoRejected }).run(shop.pool, event("E1", -3), async (tx) => {
        await change(tx, "item", -3);
        throw new Error("more", { cause: reject({ body: "no" }) });
      });
      expect(result).toMatchObject({ decision, accepted: true, stored: { outcome: "REJECTED" } });
      expect(bodyOf(result)).toBe("no");
      await shop.want(left, 1);
    }
  });

  test("a handler that commits without tx.query leaves an event in doubt, which no sweep takes away", async () => {
    const shop = await open();
    await shop.inTransaction(async (tx) => {
      const query = tx.query.bind(tx);
      const apply = inbox().apply(tx, event("E1", -3), async () => {
        await change(tx, "item", -3);
        await query("COMMIT");
      });
      // An older pg hides the COMMIT. The handler has succeeded, so the inbox then completes the committed record.
      if (reportsStatus) await expect(apply).rejects.toThrow("the handler ended the transaction");
      else expect((await apply).decision).toBe("GRANTED");
    });
    await shop.want(97, 1);
    const decided = reportsStatus ? { decision: "IN_DOUBT", accepted: false } : { decision: "DUPLICATE" };
    expect(await deliver(shop.pool, "E1", -3)).toMatchObject(decided);
    if (!reportsStatus) return;
    await shop.age();
    expect(await inbox().sweep(shop.pool)).toBe(0);
    await shop.want(97, 1);
  });

  test("many events in one transaction, one a duplicate, one too old, and one inside another", async () => {
    const shop = await open();
    const box = inbox({ undoRejected: true });
    await shop.inTransaction(async (tx) => {
      const take = (id: string): Promise<string> =>
        box.apply(tx, event(id, -3), () => change(tx, "item", -3)).then((r) => r.decision);
      expect([await take("E1"), await take("E2"), await take("E1")]).toEqual(["GRANTED", "GRANTED", "DUPLICATE"]);
      const old = { ...event("old", -3), time: new Date(Date.now() - 4 * hour) };
      expect((await box.apply(tx, old, () => change(tx, "item", -3))).decision).toBe("TOO_OLD");
      const outer = await box.apply(tx, event("E3", -3), async () => {
        expect(await take("E4")).toBe("GRANTED");
        return { outcome: "REJECTED" };
      });
      expect(outer).toMatchObject({ decision: "GRANTED", stored: { outcome: "REJECTED" } });
      expect((await box.apply(tx, event("E1", -4), () => change(tx, "item", -4))).decision).toBe("MISMATCH");
      expect((await tx.query("COMMIT")).command).toBe("COMMIT");
    });
    await shop.want(94, 3); // E4 was undone with E3
  });

  test("what is stored comes back as it was", async () => {
    const shop = await open();
    const rest = { contentType: "x/y", metadata: { k: 'v\n"ü\u2028<', __proto__x: "p", "2": "b", "10": "a" } };
    const body = Uint8Array.of(0, 255, 10);
    const empty: Omit<Stored, "completedAt"> = {
      outcome: "SUCCEEDED",
      body: new Uint8Array(),
      contentType: "",
      metadata: {},
      omitted: "NONE",
    };
    const rows: Readonly<Record<string, readonly [Completion | undefined, Partial<Stored>]>> = {
      nothing: [undefined, {}],
      empty: [{}, {}],
      small: [{ ...rest, body }, { ...rest, body }],
      text: [{ body: "ü" }, { body: Uint8Array.of(0xc3, 0xbc) }],
      large: [{ ...rest, body: new Uint8Array(11) }, { ...rest, omitted: "TOO_LARGE" }],
    };
    for (const [id, [given, want]] of Object.entries(rows)) {
      for (const decision of ["GRANTED", "DUPLICATE"]) {
        const result = await inbox({ maxBody: 10 }).run(shop.pool, event(id, 0), () => given);
        if (!("stored" in result)) throw new Error(result.decision);
        const { completedAt, ...stored } = result.stored;
        expect([result.decision, stored]).toEqual([decision, { ...empty, ...want }]);
        expect(Math.abs(Date.now() - (completedAt?.getTime() ?? 0))).toBeLessThan(60_000);
      }
    }
  });

  test("events are told apart by the bytes of tenant, consumer and ID", async () => {
    const shop = await open();
    const long = "x".repeat(128);
    const keys = [
      ["", "a", "bc"], ["", "ab", "c"], ["a", "b", "c"], ["", "a", "BC"], ["", "a", "bc "], ["", "a", "b\u00e9"], ["", "a", "be\u0301"],
      [long, long, "ü".repeat(256)],
    ] as const;
    for (const [tenant, consumer, id] of keys) {
      const box = tenant === "" ? inbox() : inbox().forTenant(tenant);
      for (const decision of ["GRANTED", "DUPLICATE"]) {
        const result = await box.run(shop.pool, { consumer, id }, (tx) => change(tx, "item", -1));
        expect([id, result.decision]).toEqual([id, decision]);
      }
    }
    await shop.want(100 - keys.length, keys.length);
  });

  test("an unknown event that is too old may have been known; a known one is a duplicate", async () => {
    const shop = await open();
    const at = (age: number): Promise<string> =>
      inbox()
        .run(shop.pool, { ...event("E1", -3), time: new Date(Date.now() - age) }, (tx) => change(tx, "item", -3))
        .then((r) => r.decision);
    expect(await at(3 * hour)).toBe("TOO_OLD");
    await expect(at(-hour)).rejects.toMatchObject({ kind: "INVALID", field: "event_time" });
    await shop.want(100, 0);
    // Retention is two hours, nothing is deleted in the one after, and clocks may be off by five minutes.
    expect([await at(2 * hour + 54 * 60_000), await at(4 * hour)]).toEqual(["GRANTED", "DUPLICATE"]);
    await shop.want(97, 1);
  });

  test("what is no transaction, or no handler, is told before anything is written", async () => {
    const shop = await open();
    const ran = (): never => {
      throw new Error("ran");
    };
    const client = await shop.pool.connect();
    const apply = (tx: TransactionClient, handler: () => Completion = ran): Promise<unknown> =>
      thrownBy(inbox().apply(tx, event("E1", 1), handler));
    expect(await apply(shop.other)).toBeInstanceOf(TypeError);
    expect(await apply(client)).toBeInstanceOf(TypeError);
    await client.query("BEGIN");
    const none = JSON.parse("null") as () => Completion; // said by JavaScript's callers
    expect(await apply(client, none)).toMatchObject({ kind: "INVALID", field: "handler" });
    expect(await thrownBy(inbox().run(shop.pool, event("E1", 1), none))).toMatchObject({ kind: "INVALID" });
    await client.query("SELECT nothing").catch(() => undefined);
    expect(await apply(client)).toMatchObject({ code: "25P02" });
    client.release(true);
    await shop.want(100, 0);
  });

  test("the transaction status decides where savepoints never fail, as on CockroachDB", async () => {
    const shop = await open();
    await shop.inTransaction(async (tx) => {
      await tx.query("ROLLBACK");
      const wrapper: TransactionClient = {
        query: (text, values) =>
          tx.query(text.includes("SAVEPOINT") ? "SELECT 1" : text.replace("transaction_status", "test.status"), values),
      };
      const apply = (client: TransactionClient): Promise<unknown> => inbox().apply(client, event("E1", 1), () => undefined);
      await expect(apply({ ...wrapper, getTransactionStatus: () => "I" })).rejects.toBeInstanceOf(TypeError);
      await tx.query("SET test.status = 'NoTxn'");
      await expect(apply(wrapper)).rejects.toBeInstanceOf(TypeError);
      await tx.query("BEGIN; SET test.status = 'Open'");
      await expect(apply(wrapper)).resolves.toMatchObject({ decision: "GRANTED" });
    });
    await shop.want(100, 0);
  });

  test("a wrapper that knows no transaction status is asked, and gets the same", async () => {
    const shop = await open();
    await shop.inTransaction(async (tx) => {
      const wrapper = { query: (text: string, values?: unknown[]) => tx.query(text, values) };
      const result = await inbox().apply(wrapper, event("E1", -3), async (same) => {
        return change(same, "item", -3);
      });
      expect(result.decision).toBe("GRANTED");
      await tx.query("COMMIT");
    });
    await shop.want(97, 1);
  });

  test("parsers of the driver that somebody has changed change nothing", async () => {
    const shop = await open();
    const text = (value: string): string => value;
    const bytea = (value: string): Uint8Array => Buffer.from(value.slice(2), "hex");
    const own = (value: string): unknown => ({ value });
    const types = { getTypeParser: (oid: number) => ({ 17: bytea, 25: text })[oid] ?? own };
    await shop.inTransaction(async (tx) => {
      // The driver's own types know the parsers of its own only.
      const config = (query: object): pg.QueryConfig => ({ ...query, types }) as unknown as pg.QueryConfig;
      const wrapper = { query: (statement: string, values: unknown[] = []) => tx.query(config({ text: statement, values })) };
      for (const decision of ["GRANTED", "DUPLICATE"]) {
        const result = await inbox().apply(wrapper, event("E1", -3), () => change(tx, "item", -3));
        expect(result.decision).toBe(decision);
      }
    });
  });

  test("another table's name is everywhere, and its statements can be run again", async () => {
    const shop = await open();
    const table = "other_place.seen";
    const box: Inbox = createInbox({ redeliveryWindowMs: hour, table });
    await shop.other.query("DROP TABLE warifu_inbox; CREATE SCHEMA other_place");
    for (let i = 0; i < 2; i++) await shop.other.query(box.ddl());
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      expect((await deliver(shop.pool, "E1", -3, "item", box)).decision).toBe(decision);
    }
    expect(await box.sweep(shop.pool)).toBe(0);
    const { rows } = await shop.other.query("SELECT indexname FROM pg_indexes WHERE schemaname = 'other_place' ORDER BY 1");
    expect(rows).toEqual([{ indexname: "seen_expiry" }, { indexname: "seen_pkey" }]);
  });

  test("all connections go back to the pool, and none in a transaction", async () => {
    const shop = await open();
    await deliver(shop.pool, "E1", -3);
    await deliver(shop.pool, "E1", -3);
    await deliver(shop.pool, "E1", -4);
    await thrownBy(inbox().run(shop.pool, event("E2", 1), () => failures["error"]?.()));
    expect([shop.pool.totalCount, shop.pool.idleCount]).toEqual([1, 1]);
    const { rows } = await shop.pool.query("SELECT pg_current_xact_id_if_assigned() AS xid");
    expect(rows).toEqual([{ xid: null }]);
    expect(await listeners(shop)).toBe(1); // the pool's own
  });
}

async function listeners(shop: Shop): Promise<number> {
  const client = await shop.pool.connect();
  client.release();
  return client.listenerCount("error");
}

/** What a promise rejects with. */
export async function thrownBy(work: Promise<unknown>): Promise<unknown> {
  try {
    return { returned: await work };
  } catch (error) {
    return error;
  }
}

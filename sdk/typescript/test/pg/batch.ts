/** Tests `inbox.runBatch`. An event's effect is a row of the stock table, so a repeated effect violates its key. */

import pg from "pg";
import { expect, onTestFinished, test } from "vitest";
import { unavailable } from "../../src/consumer.js";
import { type BatchItem, disposition, reject, type WarifuEvent } from "../../src/index.js";
import { type ConnectionPool, createInbox, type InboxBatchHandler, type InboxConfig, type Queryable } from "../../src/pg.js";
import { badError, eventsOf, idsOf, summaryOf } from "../batch-results.js";
import { waitUntil } from "../time.js";
import { hour, type OpenShop } from "./shop.js";

type Handler = InboxBatchHandler<pg.PoolClient>;
type Reports = Record<string, (item: BatchItem, items: readonly BatchItem[]) => void>;

const ignore = (): undefined => undefined;
const fails = (item: BatchItem): void => item.fail(badError());
const rejects = (item: BatchItem): void => item.fail(reject({ body: "no" }));

function write(tx: Queryable, items: readonly BatchItem[]): Promise<unknown> {
  return tx.query("INSERT INTO stock SELECT unnest($1::TEXT[]), -1", [items.map(({ event }) => event.id)]);
}

/** Writes all items, and completes those whose IDs have no report of their own. */
function except(reports: Reports = {}): InboxBatchHandler<Queryable> {
  return async (items, tx) => {
    await write(tx, items);
    for (const item of items) (reports[item.event.id] ?? (() => item.complete()))(item, items);
  };
}

/** Completes all items, and then throws if the run has the event "x". */
function throwOnX(error: () => unknown): Handler {
  return async (items, tx, signal) => {
    await except()(items, tx, signal);
    if (idsOf(items).includes("x")) throw error();
  };
}

export function batchTests(open: OpenShop): void {
  async function setup(config: Partial<InboxConfig> = {}) {
    const shop = await open();
    const inbox = createInbox({ redeliveryWindowMs: hour, ...config });
    const runs: string[] = [];
    const send = (events: string | readonly WarifuEvent[], handler: Handler = except(), signal?: AbortSignal) =>
      inbox.runBatch<pg.Pool, WarifuEvent>(shop.pool, typeof events === "string" ? eventsOf("c", events) : events, (items, tx, active) => {
        runs.push(idsOf(items));
        return handler(items, tx, active);
      }, signal && { signal });
    const summarize = async (...args: Parameters<typeof send>) => (await send(...args)).map(summaryOf).join(" ");
    /** The committed effects, and the IDs that have records. */
    const committed = async () => (await shop.observer.query<string[]>({
      text: `SELECT (SELECT coalesce(string_agg(item, '' ORDER BY item), '') FROM stock WHERE quantity < 0),
        (SELECT coalesce(string_agg(event_id, '' ORDER BY event_id), '') FROM warifu_inbox)`,
      rowMode: "array",
    })).rows[0];
    return { shop, inbox, runs, send, summarize, committed };
  }

  test("one run gets the new events, and every other decision affects only its event", async () => {
    const { shop, runs, send, committed } = await setup();
    await send("d m u");
    await shop.observer.query("UPDATE warifu_inbox SET outcome = 0 WHERE event_id = 'u'");
    const timed = [-9, 9].map((hours) => ({ consumer: "c", id: String(hours), time: new Date(Date.now() + hours * hour) }));
    const results = await send([...eventsOf("c", "a d m=2 u  b"), ...timed, null as never]);
    expect(results.map(summaryOf).join(" ")).toBe("GRANTED DUPLICATE MISMATCH IN_DOUBT INVALID GRANTED TOO_OLD INVALID ERROR");
    expect(results.map((result) => disposition(result).kind).slice(0, 5)).toEqual(["ACK", "ACK", "DEAD_LETTER", "PARK", "DEAD_LETTER"]);
    expect([runs, await committed()]).toEqual([["dmu", "ab"], ["abdmu", "abdmu"]]);
  });

  test("an empty list needs no connection, and only unusable arguments reject the call", async () => {
    const { shop, inbox } = await setup();
    expect([await inbox.runBatch(shop.pool, [], except()), shop.pool.totalCount]).toEqual([[], 0]);
    await expect(inbox.runBatch(shop.pool, [], undefined as never)).rejects.toMatchObject({ kind: "INVALID", field: "handler" });
    await expect(inbox.runBatch(shop.pool, "a" as never, except())).rejects.toMatchObject({ kind: "INVALID", field: "events" });
    await expect(inbox.runBatch({} as ConnectionPool, [], except())).rejects.toThrow(TypeError);
  });

  test("a batch writes the same rows as single events do", async () => {
    const { shop, inbox } = await setup({ maxBody: 4 });
    const completions = [{}, { body: "ok" }, { body: "too large" }, { contentType: 'a"\\,' }, { metadata: { "{": "\n" } }, reject().completion];
    const events = ["NULL", 'a"b', "a\\b", "{,}", " é🎉 ", "$1?"].map((id) => ({ ...eventsOf("c", "a")[0]!, id }));
    await inbox.forTenant("batch").runBatch(shop.pool, events, (items) => {
      for (const item of items) item.complete(completions[item.index]);
    });
    for (const [i, event] of events.entries()) await inbox.forTenant("single").run(shop.pool, event, () => completions[i]);
    const columns = "event_id, consumer, digests, outcome, omitted, content_type, metadata, body, expires_at - recorded_at";
    const { rows } = await shop.observer.query<{ event_id: string }>(
      `SELECT ${columns} FROM warifu_inbox GROUP BY ${columns} HAVING count(*) = 2`,
    );
    expect(rows.map((row) => row.event_id).sort()).toEqual(events.map(({ id }) => id).sort());
  });

  test("the number of statements does not depend on the size, and an empty completion needs no update", async () => {
    const { shop, inbox } = await setup();
    const statementsFor = async (size: number, body: string): Promise<string> => {
      const sent: string[] = [];
      const pool: ConnectionPool = {
        connect: async () => {
          const client = await shop.pool.connect();
          const query = (text: string, values?: unknown[]) => {
            sent.push(text.split(" ")[0]!);
            return client.query(text, values);
          };
          return { query, release: () => client.release() };
        },
      };
      const events = Array.from({ length: size }, () => ({ consumer: "c", id: crypto.randomUUID() }));
      const handler: InboxBatchHandler<object> = (items) => items.forEach((item) => item.complete({ body }));
      await inbox.runBatch(shop.pool, events.slice(0, size / 3), handler);
      await inbox.runBatch(pool, events, handler);
      return sent.join(" ");
    };
    for (const size of [3, 300]) {
      expect(await statementsFor(size, "")).toBe("BEGIN WITH SELECT DECLARE CLOSE COMMIT");
      expect(await statementsFor(size, "ok")).toBe("BEGIN WITH SELECT DECLARE UPDATE CLOSE COMMIT");
    }
  });

  test("overlapping batches in opposite orders do not deadlock", async () => {
    const { shop, send } = await setup({ attempts: 1 });
    const events = Array.from({ length: 200 }, (_, i) => ({ consumer: "c", id: String(i) }));
    // Both batches wait for the middle event. In list order, each would then hold the half that the other needs.
    const batches = await shop.inTransaction(async (tx) => {
      await createInbox({ redeliveryWindowMs: hour }).apply(tx, events[100]!, ignore);
      const started = [send(events), send([...events].reverse())];
      const waiting = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
      await waitUntil(async () => (await shop.observer.query(waiting)).rows.length === 2);
      await tx.query("ROLLBACK");
      return Promise.all(started);
    });
    expect(batches.flat().map(summaryOf).sort()).toEqual(["DUPLICATE", "GRANTED"].flatMap((name) => events.map(() => name)));
  });

  test("a failed, rejected, invalid or unreported item rolls the run back, and the handler runs again without it", async () => {
    const { runs, send, summarize, committed } = await setup();
    const results = await send("a f r i u b", except({ f: fails, r: rejects, i: (item) => item.complete("ok" as never), u: ignore }));
    expect(results.map(summaryOf).join(" ")).toBe("GRANTED BAD REJECTED INVALID UNREPORTED GRANTED");
    expect(results.flatMap((result) => (result.decision === "FAILED" ? [result.run, disposition(result).kind] : [])))
      .toEqual(["OWN", "NACK", "OWN", "DEAD_LETTER", "OWN", "NACK"]);
    expect([runs, await committed()]).toEqual([["afriub", "ab"], ["ab", "abr"]]);
    expect(await send("r")).toMatchObject([{ decision: "DUPLICATE", stored: { outcome: "REJECTED" } }]);
    expect(await summarize("f u")).toBe("GRANTED GRANTED");
  });

  test("with keepRejectedWrites, a rejection commits only together with its writes", async () => {
    const { runs, summarize, committed } = await setup({ keepRejectedWrites: true });
    expect(await summarize("a r f", except({ r: rejects, f: fails }))).toBe("GRANTED REJECTED BAD");
    expect([runs, await committed()]).toEqual([["arf", "ar"], ["ar", "ar"]]);
  });

  test.each<[string, unknown]>([
    ["UNREPORTED", { body: "done" }],
    ["UNREPORTED", reject()],
    ["BAD", badError()],
  ])("a handler that returns instead of reporting gets %s, and commits nothing", async (code, returned) => {
    const { summarize, committed } = await setup();
    expect(await summarize("a b", (items, tx) => write(tx, items).then(() => returned as never))).toBe(`${code} ${code}`);
    expect(await committed()).toEqual(["", ""]);
  });

  test.each<[string, string, () => unknown]>([["BAD", "abcd", badError], ["REJECTED", "abcdx", reject]])(
    "a run that throws is split until the event is alone, which gets %s",
    async (summary, records, error) => {
      const { runs, summarize, committed } = await setup();
      expect(await summarize("a b x c d", throwOnX(error))).toBe(`GRANTED GRANTED ${summary} GRANTED GRANTED`);
      expect([runs, await committed()]).toEqual([["abxcd", "abx", "ab", "x", "cd"], ["abcd", records]]);
    },
  );

  test("a batch whose commit is refused is split", async () => {
    const { shop, send, committed } = await setup();
    await shop.observer.query(`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE check_violation; END $$;
      CREATE CONSTRAINT TRIGGER fails AFTER INSERT ON stock INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.item = 'x') EXECUTE FUNCTION fail()`);
    expect(await send("a x b")).toMatchObject([{ accepted: true }, { error: { code: "23514" }, run: "OWN" }, { accepted: true }]);
    expect(await committed()).toEqual(["ab", "ab"]);
  });

  test.each(["fail", "reject", "complete"])("after an SQL error, a handler that goes on to %s blames no other item", async (report) => {
    const { summarize, committed } = await setup();
    const handler: Handler = async (items, tx) => {
      for (const item of items) {
        const writing = item.event.id === "x" ? tx.query("SELECT 1/0") : write(tx, [item]);
        await writing.catch((error: unknown) => (report === "complete" ? undefined : item.fail(report === "fail" ? error : reject())));
        item.complete();
      }
    };
    const code = { fail: "22012", reject: "REJECTED", complete: "25P02" }[report];
    expect(await summarize("a x b c", handler)).toBe(`GRANTED ${String(code)} GRANTED GRANTED`);
    expect((await committed())?.[0]).toBe("abc");
  });

  test("a handler that fails an item and then throws first runs again without it", async () => {
    const { runs, summarize } = await setup();
    const handler: Handler = (items, tx, signal) => {
      items.filter(({ event }) => event.id === "x").forEach(fails);
      return throwOnX(() => new Error("stopped"))(items, tx, signal);
    };
    expect([await summarize("a x b c", handler), runs]).toEqual(["GRANTED BAD GRANTED GRANTED", ["axbc", "abc"]]);
  });

  test("an outage is not split", async () => {
    const { runs, send, committed } = await setup();
    const results = await send("a x", throwOnX(() => unavailable(badError())));
    expect(results).toMatchObject([0, 1].map(() => ({ accepted: false, run: "SHARED", error: { cause: { cause: { code: "BAD" } } } })));
    expect([runs, await committed()]).toEqual([["ax"], ["", ""]]);
  });

  test("a cancellation is not split, and rejects no event", async () => {
    const { runs, summarize, committed } = await setup();
    const abort = new AbortController();
    const handler = throwOnX(() => {
      abort.abort();
      return reject();
    });
    expect([await summarize("a x", handler, abort.signal), runs, await committed()]).toEqual(["CANCELED CANCELED", ["ax"], ["", ""]]);
  });

  test("without its table or its database, no event has run", async () => {
    const { shop, send } = await setup({ table: "missing" });
    expect(await send("a b")).toMatchObject([0, 1].map(() => ({ run: "NONE", error: { code: "42P01" } })));
    const pool = new pg.Pool({ ...shop.connection, database: "missing" });
    onTestFinished(() => pool.end());
    const results = await createInbox({ redeliveryWindowMs: hour }).runBatch(pool, eventsOf("c", "a b"), except());
    expect(results).toMatchObject([0, 1].map(() => ({ run: "NONE", error: { code: "3D000" } })));
  });

  test.each([
    ["a deadlock", "DO 'BEGIN RAISE deadlock_detected; END'"],
    ["a lost connection", "SELECT pg_terminate_backend(pg_backend_pid())"],
  ])("%s retries the whole transaction, however the handler reports it", async (_, statement) => {
    const { runs, summarize } = await setup();
    const handler: Handler = async (items, tx, signal) => {
      if (runs.length === 1) await tx.query(statement);
      if (runs.length === 2) await tx.query(statement).catch(items[0]!.fail);
      else await except()(items, tx, signal);
    };
    expect([await summarize("a b", handler), runs]).toEqual(["GRANTED GRANTED", ["ab", "ab", "ab"]]);
  });

  test("conflicts that use up the attempts are not split", async () => {
    const { runs, send } = await setup({ attempts: 2 });
    const results = await send("a b", (_, tx) => tx.query("DO 'BEGIN RAISE serialization_failure; END'").then(ignore));
    expect([results, runs]).toMatchObject([[0, 1].map(() => ({ run: "SHARED", error: { kind: "UNAVAILABLE" } })), ["ab", "ab"]]);
  });

  test("the first copy of an event runs, and later ones get its result or its error", async () => {
    const { runs, send } = await setup();
    const results = await send("a x r a a=2 x r", except({ a: (item) => item.complete({ contentType: "t" }), x: fails, r: rejects }));
    expect(results.map(summaryOf).join(" ")).toBe("GRANTED BAD REJECTED DUPLICATE MISMATCH BAD DUPLICATE");
    expect(results.slice(3)).toMatchObject([{ stored: { contentType: "t" } }, {}, { run: "NONE" }, { stored: { outcome: "REJECTED" } }]);
    expect(runs).toEqual(["axr", "a"]);
  });

  test("a copy that is mismatched or too old does not decide the next copy", async () => {
    const { runs, summarize } = await setup();
    await summarize("d");
    const old = { consumer: "c", id: "a", time: new Date(0) };
    expect(await summarize([old, ...eventsOf("c", "a b d=2 d"), old])).toBe("TOO_OLD GRANTED GRANTED MISMATCH DUPLICATE MISMATCH");
    expect([runs, await summarize("a")]).toEqual([["d", "ab"], "DUPLICATE"]);
  });

  test("a failure blocks the later events of its key, but a rejection, a mismatch or an invalid event does not", async () => {
    const { runs, send, summarize, committed } = await setup();
    await send("m");
    const results = await send("a:1 x:1 b:1 c r:2 m:2=2 :2 d:2", except({ x: fails, b: rejects, r: rejects }));
    expect(results.map(summaryOf).join(" ")).toBe("GRANTED BAD BLOCKED GRANTED REJECTED MISMATCH INVALID GRANTED");
    expect([results[2], disposition(results[2]!).kind]).toMatchObject([{ run: "NONE" }, "NACK"]);
    expect([runs, await committed()]).toEqual([["m", "axbcrd", "acd"], ["acdm", "acdmr"]]);
    expect(await summarize("e:3 x:3 f:3 g", throwOnX(badError))).toBe("GRANTED BAD BLOCKED GRANTED");
  });

  test("an unreadable record fails only its event and its key", async () => {
    const { shop, runs, summarize } = await setup();
    await summarize("x");
    await shop.observer.query("UPDATE warifu_inbox SET digests = '['");
    expect([await summarize("a:1 x:1 b:1 c"), runs]).toEqual(["GRANTED ERROR BLOCKED GRANTED", ["x", "ac"]]);
  });

  test("the reports after a rejection in the same key are discarded", async () => {
    const { summarize } = await setup();
    const afterR = (report: typeof fails): Reports[string] => (item, items) => (idsOf(items).includes("r") ? report(item) : item.complete());
    expect(await summarize("r:1 a:1 b:1", except({ r: rejects, a: afterR(rejects), b: afterR(fails) }))).toBe("REJECTED GRANTED GRANTED");
  });

  test.each([["REJECTED GRANTED", rejects], ["BAD BLOCKED", fails]])("a carried rejection is dropped: %s", async (summary, second) => {
    const { runs, summarize } = await setup();
    const handler = except({
      a: (item) => (runs.length === 2 ? second(item) : item.complete()),
      b: (item) => (runs.length === 1 ? rejects(item) : item.complete()),
    });
    expect(await summarize("a:1 b:1", handler)).toBe(summary);
  });

  test("a handler that always rejects its last item needs few runs", async () => {
    const { runs, summarize } = await setup();
    const summary = await summarize("a:1 b:1 c:1 d:1 e:1 f:1 g:1 h:1", (items) => {
      rejects(items.at(-1)!);
      for (const item of items) item.complete();
    });
    expect(new Set(summary.split(" "))).toEqual(new Set(["REJECTED"]));
    expect(runs.length).toBeLessThan(16);
  });

  test("a COMMIT through tx commits nothing", async () => {
    const { summarize, committed } = await setup();
    const handler: Handler = async (items, tx, signal) => {
      await except()(items, tx, signal);
      await tx.query("COMMIT").catch(ignore);
    };
    expect([await summarize("a b", handler), await committed()]).toEqual(["2D000 2D000", ["", ""]]);
  });

  test.each(["COMMIT", "ROLLBACK", "ROLLBACK AND CHAIN"])("a %s that bypasses tx puts the events in doubt", async (statement) => {
    const { shop, summarize, committed } = await setup();
    let unpatched: Queryable["query"];
    shop.pool.on("acquire", (client) => (unpatched = client.query.bind(client)));
    const handler: Handler = async (items, tx) => {
      await write(tx, items.slice(0, 1));
      await unpatched(statement).catch(ignore);
      for (const item of items) item.complete();
    };
    expect([await summarize("a b", handler), await committed()]).toEqual(["IN_DOUBT IN_DOUBT", ["", "ab"]]);
  });
}

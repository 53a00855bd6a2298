/** A transaction that PostgreSQL rolls back at its COMMIT must not look committed. */

import { expect, test } from "vitest";
import { transaction } from "../../src/pg.js";
import { sqlState } from "../../src/pg/retry.js";
import { failure, ignore, outbox, type Fixture } from "./fixture.js";

const nothing = [[], 0];
const once = [["e"], 1];

function writers(fixture: Fixture): [string, (tx: object) => Promise<unknown>][] {
  return Object.entries({
    "inbox.apply": (tx: object) => fixture.apply(tx, fixture.insert),
    "a nested inbox.apply": (tx: object) => fixture.library.nested(tx, (inner) => fixture.apply(inner, fixture.insert)),
    "outbox.write": (tx: object) => outbox.write(tx, {}),
  });
}

export function commitTests(fixture: Fixture): void {
  const run = <T>(work: (tx: object) => Promise<T>): Promise<T> => transaction(fixture.library.db, work);

  test("transaction commits at the chosen isolation level, despite an error in a savepoint", async () => {
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      const result = await run(async (tx) => {
        await fixture.raw(tx, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        const applied = await fixture.apply(tx, async (t) => outbox.write(t, { id: "out" }).then(() => fixture.insert(t)));
        await fixture.library.nested(
          tx, (inner) => fixture.apply(inner, (t) => fixture.raw(t, "SELECT 1/0"), "bad"),
        ).catch(ignore);
        return applied;
      });
      expect(result.decision).toBe(decision);
    }
    expect([
      await fixture.effectsAndRecordCount(), await fixture.column("SELECT id FROM warifu_outbox"),
    ]).toEqual([once, ["out"]]);
  });

  test.each(writers(fixture))("transaction throws if an SQL error is caught after %s", async (_, write) => {
    const ending = run((tx) => write(tx).then(() => fixture.raw(tx, "SELECT 1/0").catch(ignore)));
    expect(await ending.catch(sqlState)).toBe("25P02");
    expect([await fixture.effectsAndRecordCount(), await fixture.column("SELECT id FROM warifu_outbox")]).toEqual([nothing, []]);
  });

  test.each(Object.entries({
    "a thrown error": () => Promise.reject(failure),
    "a caught handler error": (tx: object) => fixture.apply(tx, () => Promise.reject(failure), "bad").catch(ignore),
    "a raw ROLLBACK": (tx: object) => fixture.raw(tx, "ROLLBACK").catch(ignore),
    "a deferred constraint": (tx: object) => fixture.insert(tx, "defer 23505"),
  }))("transaction throws after %s", async (_, step) => {
    await expect(run((tx) => fixture.apply(tx, fixture.insert).then<unknown>(() => step(tx)))).rejects.toThrow();
    expect(await fixture.effectsAndRecordCount()).toEqual(nothing);
  });

  test.each([0, 1, 2, 3])("transaction reports the true outcome if a query fails %i statements after the work", async (n) => {
    let late: Promise<void> | undefined;
    const failLater = async (tx: object): Promise<void> => {
      for (let i = 0; i < n; i++) await fixture.raw(tx, "SELECT 1");
      await fixture.raw(tx, "SELECT 1/0");
    };
    const returned = await run(async (tx) => {
      await fixture.apply(tx, fixture.insert);
      late = failLater(tx).catch(ignore);
    }).then(() => true, () => false);
    await late;
    expect(await fixture.effectsAndRecordCount()).toEqual(returned ? once : nothing);
  });
}

export function ownCommitTests(fixture: Fixture): void {
  test.each(writers(fixture))("the library's own transaction throws if an SQL error is caught after %s", async (_, write) => {
    const ending = fixture.library.transaction((tx) => write(tx).then(() => fixture.raw(tx, "SELECT 1/0").catch(ignore)));
    await expect(ending).rejects.toThrow();
    expect([await fixture.effectsAndRecordCount(), await fixture.column("SELECT id FROM warifu_outbox")]).toEqual([nothing, []]);
    await fixture.library.transaction((tx) => fixture.apply(tx, fixture.insert)); // the connection is still usable
    expect(await fixture.effectsAndRecordCount()).toEqual(once);
  });
}

/** A transaction that PostgreSQL rolls back at its COMMIT must not look committed. */

import { expect, test } from "vitest";
import { transaction } from "../../src/pg.js";
import { sqlState } from "../../src/pg/retry.js";
import { failure, ignore, outbox, type Rig } from "./rig.js";

const nothing = [[], 0];
const once = [["e"], 1];

function writers(rig: Rig): [string, (tx: object) => Promise<unknown>][] {
  return Object.entries({
    "inbox.apply": (tx: object) => rig.apply(tx, rig.insert),
    "a nested inbox.apply": (tx: object) => rig.library.nested(tx, (inner) => rig.apply(inner, rig.insert)),
    "outbox.write": (tx: object) => outbox.write(tx, {}),
  });
}

export function commitTests(rig: Rig): void {
  const run = <T>(work: (tx: object) => Promise<T>): Promise<T> => transaction(rig.library.db, work);

  test("transaction commits at the chosen isolation level, despite an error in a savepoint", async () => {
    for (const decision of ["GRANTED", "DUPLICATE"]) {
      const result = await run(async (tx) => {
        await rig.raw(tx, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        const applied = await rig.apply(tx, async (t) => outbox.write(t, { id: "out" }).then(() => rig.insert(t)));
        await rig.library.nested(tx, (inner) => rig.apply(inner, (t) => rig.raw(t, "SELECT 1/0"), "bad")).catch(ignore);
        return applied;
      });
      expect(result.decision).toBe(decision);
    }
    expect([await rig.state(), await rig.column("SELECT id FROM warifu_outbox")]).toEqual([once, ["out"]]);
  });

  test.each(writers(rig))("transaction throws if an SQL error is caught after %s", async (_, write) => {
    const ending = run((tx) => write(tx).then(() => rig.raw(tx, "SELECT 1/0").catch(ignore)));
    expect(await ending.catch(sqlState)).toBe("25P02");
    expect([await rig.state(), await rig.column("SELECT id FROM warifu_outbox")]).toEqual([nothing, []]);
  });

  test.each(Object.entries({
    "a thrown error": () => Promise.reject(failure),
    "a caught handler error": (tx: object) => rig.apply(tx, () => Promise.reject(failure), "bad").catch(ignore),
    "a raw ROLLBACK": (tx: object) => rig.raw(tx, "ROLLBACK").catch(ignore),
    "a deferred constraint": (tx: object) => rig.insert(tx, "defer 23505"),
  }))("transaction throws after %s", async (_, step) => {
    await expect(run((tx) => rig.apply(tx, rig.insert).then<unknown>(() => step(tx)))).rejects.toThrow();
    expect(await rig.state()).toEqual(nothing);
  });

  test.each([0, 1, 2, 3])("transaction reports the true outcome if a query fails %i statements after the work", async (n) => {
    let late: Promise<void> | undefined;
    const failLater = async (tx: object): Promise<void> => {
      for (let i = 0; i < n; i++) await rig.raw(tx, "SELECT 1");
      await rig.raw(tx, "SELECT 1/0");
    };
    const returned = await run(async (tx) => {
      await rig.apply(tx, rig.insert);
      late = failLater(tx).catch(ignore);
    }).then(() => true, () => false);
    await late;
    expect(await rig.state()).toEqual(returned ? once : nothing);
  });
}

export function ownCommitTests(rig: Rig): void {
  test.each(writers(rig))("the library's own transaction throws if an SQL error is caught after %s", async (_, write) => {
    const ending = rig.library.transaction((tx) => write(tx).then(() => rig.raw(tx, "SELECT 1/0").catch(ignore)));
    await expect(ending).rejects.toThrow();
    expect([await rig.state(), await rig.column("SELECT id FROM warifu_outbox")]).toEqual([nothing, []]);
    await rig.library.transaction((tx) => rig.apply(tx, rig.insert)); // the connection is still usable
    expect(await rig.state()).toEqual(once);
  });
}

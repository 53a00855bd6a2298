/** One suite for the inbox and the outbox over every supported library, on a real PostgreSQL. */

import { drizzle } from "drizzle-orm/node-postgres";
import type { Knex } from "knex";
import postgres from "postgres";
import type { DataSource } from "typeorm";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { Executor } from "../../src/pg.js";
import { openDatabase, type Database } from "../pg/postgres.js";
import { commitTests, ownCommitTests } from "./commit.js";
import { caughtErrorTests, inboxTests } from "./inbox.js";
import { libraries } from "./libraries.js";
import { changedLibraryTests } from "./changed-libraries.js";
import { networkTests } from "./network.js";
import { outboxFormatTests, outboxTests } from "./outbox.js";
import { event, ignore, inbox, outbox, Rig } from "./rig.js";

let database: Database;
beforeAll(async () => {
  database = await openDatabase();
});
afterAll(() => database.stop());

describe.each(Object.entries(libraries))("%s", (name, connect) => {
  const rig = new Rig(() => database, connect);
  inboxTests(rig);
  outboxTests(rig);
  networkTests(rig, name);
  commitTests(rig);
  // Prisma has no hook between its callback and its COMMIT.
  if (name !== "node-postgres" && name !== "Prisma") ownCommitTests(rig);
  // A node-postgres caller sends the COMMIT itself, and sees its ROLLBACK tag.
  if (name !== "node-postgres") caughtErrorTests(rig);
});

describe("libraries whose internals have changed", () => {
  changedLibraryTests(new Rig(() => database, libraries["Kysely"]!));
});

describe("single cases", () => {
  const rig = new Rig(() => database, libraries["TypeORM"]!);
  outboxFormatTests(rig);

  test("a TypeORM query runner is a transaction only once it has started one", async () => {
    const runner = (rig.library.db as DataSource).createQueryRunner();
    onTestFinished(() => runner.release());
    await expect(inbox.apply(runner.manager, event, rig.insert)).rejects.toThrow(TypeError);
    await runner.startTransaction();
    await inbox.apply(runner, event, (tx) => rig.insert(tx.manager));
    await runner.commitTransaction();
    expect(await rig.state()).toEqual([["e"], 1]);
  });

  test.each(["raise 23505", "defer 23505"])("Knex's commit() throws after %s", async (id) => {
    const library = await libraries["Knex"]!(rig.place);
    onTestFinished(() => library.close().then(ignore));
    const tx = await (library.db as Knex).transaction();
    await rig.apply(tx, ignore);
    await library.insert(tx, id).then(ignore, ignore);
    await expect(tx.commit()).rejects.toMatchObject({ code: id.startsWith("raise") ? "25P02" : "23505" });
    expect(await rig.state()).toEqual([[], 0]);
  });

  test("rejects Drizzle over an idle connection, and values that are no database", async () => {
    const client = await rig.observer.connect();
    onTestFinished(() => client.release());
    for (const db of [drizzle(client), undefined, "postgres://", {}, Promise.resolve(rig.observer)]) {
      await expect(inbox.run(db as never, event, rig.insert)).rejects.toThrow(/^inbox: run .*requires/);
      await expect(rig.apply(db as never, rig.insert)).rejects.toThrow(/^inbox: apply requires/);
    }
  });

  test("createTables does not wait for the writers of existing tables", async () => {
    const result = await rig.run(async (tx) => {
      await outbox.write(tx, { key: "k" });
      await Promise.all([inbox.createTables(rig.library.db), outbox.createTables(rig.library.db)]);
    });
    expect(result.decision).toBe("GRANTED");
  });

  test("an Executor connects another library", async () => {
    const { options, ...place } = rig.place;
    const sql = postgres({ ...place, connection: { options } });
    onTestFinished(() => sql.end());
    const executor: Executor<{ inner: postgres.TransactionSql }> = {
      runTransaction: (work) => sql.begin((inner) => work({ inner })),
      runQuery: (text, values, tx) => (tx?.inner ?? sql).unsafe(text, values),
    };
    for (let i = 0; i < 2; i++) {
      await inbox.run(executor, event, async (tx) => {
        await tx.inner`INSERT INTO ledger (event_id) VALUES ('e')`;
        await outbox.write(tx, { id: "out" });
      });
    }
    expect([await rig.state(), await rig.column("SELECT id FROM warifu_outbox")]).toEqual([[["e"], 1], ["out"]]);
  });
});

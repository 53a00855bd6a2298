/** One suite for the inbox and the outbox over every supported library, on a real PostgreSQL. */

import { drizzle } from "drizzle-orm/node-postgres";
import type { Knex } from "knex";
import postgres from "postgres";
import type { DataSource } from "typeorm";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { Executor } from "../../src/pg.js";
import { openDatabase, type Database } from "../pg/postgres.js";
import { batchTests } from "./batch.js";
import { commitTests, ownCommitTests } from "./commit.js";
import { caughtErrorTests, inboxTests } from "./inbox.js";
import { libraries } from "./libraries.js";
import { changedLibraryTests } from "./changed-libraries.js";
import { networkTests } from "./network.js";
import { outboxFormatTests, outboxTests } from "./outbox.js";
import { event, ignore, inbox, outbox, Fixture } from "./fixture.js";

let database: Database;
beforeAll(async () => {
  database = await openDatabase();
});
afterAll(() => database.stop());

describe.each(Object.entries(libraries))("%s", (name, connect) => {
  const fixture = new Fixture(() => database, connect);
  inboxTests(fixture);
  batchTests(fixture);
  outboxTests(fixture);
  networkTests(fixture, name);
  commitTests(fixture);
  // Prisma has no hook between its callback and its COMMIT.
  if (name !== "node-postgres" && name !== "Prisma") ownCommitTests(fixture);
  // A node-postgres caller sends the COMMIT itself, and sees its ROLLBACK tag.
  if (name !== "node-postgres") caughtErrorTests(fixture);
});

describe("libraries whose internals have changed", () => {
  changedLibraryTests(new Fixture(() => database, libraries["Kysely"]!));
});

describe("library-specific cases", () => {
  const fixture = new Fixture(() => database, libraries["TypeORM"]!);
  outboxFormatTests(fixture);

  test("a TypeORM query runner is a transaction only once it has started one", async () => {
    const runner = (fixture.library.db as DataSource).createQueryRunner();
    onTestFinished(() => runner.release());
    await expect(inbox.apply(runner.manager, event, fixture.insert)).rejects.toThrow(TypeError);
    await runner.startTransaction();
    await inbox.apply(runner, event, (tx) => fixture.insert(tx.manager));
    await runner.commitTransaction();
    expect(await fixture.effectsAndRecordCount()).toEqual([["e"], 1]);
  });

  // Inserting these IDs causes a unique violation (23505), at once or at the commit. 25P02 means an aborted transaction.
  test.each(["raise 23505", "defer 23505"])("Knex's commit() throws after %s", async (id) => {
    const library = await libraries["Knex"]!(fixture.connection);
    onTestFinished(() => library.close().then(ignore));
    const tx = await (library.db as Knex).transaction();
    await fixture.apply(tx, ignore);
    await library.insert(tx, id).then(ignore, ignore);
    await expect(tx.commit()).rejects.toMatchObject({ code: id.startsWith("raise") ? "25P02" : "23505" });
    expect(await fixture.effectsAndRecordCount()).toEqual([[], 0]);
  });

  test("run and apply reject Drizzle over an idle connection, and values that are not a database", async () => {
    const client = await fixture.observer.connect();
    onTestFinished(() => client.release());
    for (const db of [drizzle(client), undefined, "postgres://", {}, Promise.resolve(fixture.observer)]) {
      await expect(inbox.run(db as never, event, fixture.insert)).rejects.toThrow(/^inbox: run .*requires/);
      await expect(fixture.apply(db as never, fixture.insert)).rejects.toThrow(/^inbox: apply requires/);
    }
  });

  test("createTables does not wait for the writers of existing tables", async () => {
    const result = await fixture.run(async (tx) => {
      await outbox.write(tx, { key: "k" });
      await Promise.all([inbox.createTables(fixture.library.db), outbox.createTables(fixture.library.db)]);
    });
    expect(result.decision).toBe("GRANTED");
  });

  test("an Executor connects another library", async () => {
    const { options, ...connection } = fixture.connection;
    const sql = postgres({ ...connection, connection: { options } });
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
    expect([
      await fixture.effectsAndRecordCount(), await fixture.column("SELECT id FROM warifu_outbox"),
    ]).toEqual([[["e"], 1], ["out"]]);
  });
});

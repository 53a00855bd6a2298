/** The inbox and outbox tables, with their rows, survive each library's migration tool. */

import { execFile } from "node:child_process";
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { PrismaPg } from "@prisma/adapter-pg";
import knex from "knex";
import { Kysely, PostgresDialect } from "kysely";
import { Migrator } from "kysely/migration";
import pg from "pg";
import { DataSource, EntitySchema } from "typeorm";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { createInbox, createOutbox } from "../../src/pg.js";
import { install } from "../install.js";
import { openDatabase, type Database } from "../pg/postgres.js";
import { soak } from "../soak.js";
import type * as generated from "./generated/client.js";
import { prismaEnv } from "./prisma-env.js";
import { ignore } from "./fixture.js";

const migrators = fileURLToPath(new URL("migrators", import.meta.url));
const event = { consumer: "orders", id: "e" };
const redeliveryWindowMs = 3_600_000;
const defaults = { inbox: createInbox({ redeliveryWindowMs }), outbox: createOutbox() };
const ownSchema = {
  inbox: createInbox({ table: "warifu_events.inbox", redeliveryWindowMs }),
  outbox: createOutbox({ table: "warifu_events.outbox" }),
};

let database: Database;
let pool: pg.Pool;
beforeAll(async () => {
  await install(migrators);
  database = await openDatabase();
  pool = new pg.Pool({ connectionString: database.url });
});
afterAll(() => pool.end().then(() => database.stop()));

async function setUp({ inbox, outbox }: typeof defaults): Promise<void> {
  await pool.query("DROP SCHEMA IF EXISTS public, warifu_events, drizzle CASCADE; CREATE SCHEMA public");
  await Promise.all([inbox.createTables(pool), outbox.createTables(pool)]);
  await inbox.run(pool, event, (tx) => outbox.write(tx, { id: "out", key: "k" }).then(ignore));
}

async function indexes(): Promise<unknown[]> {
  return (await pool.query<object>("SELECT indexdef FROM pg_indexes WHERE indexdef LIKE '%warifu%' ORDER BY 1")).rows;
}

/** Creates a project below the migrators' packages, and returns a function that runs their programs in it. */
async function project(files: Record<string, string>) {
  const parent = join(migrators, "projects");
  await mkdir(parent, { recursive: true });
  const cwd = await mkdtemp(join(parent, "app-"));
  onTestFinished(() => rm(cwd, { recursive: true }));
  for (const [name, text] of Object.entries(files)) await writeFile(join(cwd, name), text);
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(join(migrators, "node_modules/.bin", program), args, { cwd, env: prismaEnv });
  return { cwd, run };
}

function drizzleProject(filter: boolean) {
  const config = { dialect: "postgresql", schema: "schema.js", dbCredentials: { url: database.url } };
  return project({
    "drizzle.config.json": JSON.stringify(filter ? { ...config, tablesFilter: ["!warifu_*"] } : config),
    "schema.js": `import { pgTable, text } from "drizzle-orm/pg-core";
      export const orders = pgTable("orders", { id: text().primaryKey() });`,
  });
}

function prismaProject(filter: boolean) {
  const external = ["inbox", "outbox", "outbox_keys", "outbox_leases"].map((name) => `public.warifu_${name}`);
  return project({
    "prisma.config.ts": `import { adapterFor } from "../../adapter.js";
      export default {
        experimental: { adapter: true, externalTables: ${String(filter)} },
        ${filter ? `tables: { external: ${JSON.stringify(external)} },` : ""}
        engine: "js",
        adapter: async () => adapterFor("${database.url}"),
      };`,
    "schema.prisma": `datasource db {\n provider = "postgresql"\n url = "${database.url}"\n}\nmodel orders {\n id String @id\n}\n`,
  });
}

/** Each tool creates the table "orders". `filter` adds the documented setting that hides tables with the default names. */
const tools: Record<string, (filter: boolean) => Promise<unknown>> = {
  "drizzle-kit push": async (filter) => (await drizzleProject(filter)).run("drizzle-kit", "push", "--force"),
  "drizzle-kit generate and migrate": async () => {
    const { run } = await drizzleProject(false);
    await run("drizzle-kit", "generate");
    await run("drizzle-kit", "migrate");
  },
  "prisma db push": async (filter) => (await prismaProject(filter)).run("prisma", "db", "push", "--accept-data-loss", "--skip-generate"),
  "prisma migrate dev": async (filter) => {
    const { cwd, run } = await prismaProject(filter);
    await run("prisma", "migrate", "dev", "--name", "orders", "--skip-generate");
    const [name] = await readdir(join(cwd, "migrations"));
    expect(await readFile(join(cwd, "migrations", name!, "migration.sql"), "utf8")).not.toContain("warifu");
  },
  "TypeORM synchronize": async () => {
    const entities = [new EntitySchema<{ id: string }>({ name: "orders", columns: { id: { type: String, primary: true } } })];
    await (await new DataSource({ type: "postgres", url: database.url, entities, synchronize: true }).initialize()).destroy();
  },
  "Knex's migrator": async () => {
    const migration = { up: (db: knex.Knex) => db.schema.createTable("orders", (t) => void t.text("id")), down: () => Promise.resolve() };
    const migrationSource = {
      getMigrations: () => Promise.resolve(["orders"]),
      getMigrationName: String,
      getMigration: () => Promise.resolve(migration),
    };
    const db = knex({ client: "pg", connection: database.url });
    await db.migrate.latest({ migrationSource }).finally(() => db.destroy());
  },
  "Kysely's migrator": async () => {
    const db = new Kysely({ dialect: new PostgresDialect({ pool }) });
    const orders = { up: (tx: Kysely<unknown>) => tx.schema.createTable("orders").addColumn("id", "text").execute() };
    const provider = { getMigrations: () => Promise.resolve({ orders }) };
    const { error } = await new Migrator({ db, provider }).migrateToLatest();
    expect(error).toBeUndefined();
  },
};

// This file has the only installation of Prisma 6.
test("the inbox refuses the JavaScript engine of Prisma 6", async () => {
  const { cwd, run } = await project({
    "schema.prisma": `generator client {\n provider = "prisma-client"\n engineType = "client"\n output = "generated"\n}
      datasource db {\n provider = "postgresql"\n url = "${database.url}"\n}\nmodel orders {\n id String @id\n}\n`,
  });
  await run("prisma", "generate");
  const { PrismaClient } = (await import(join(cwd, "generated/client.ts"))) as typeof generated;
  const [db, handler] = [new PrismaClient({ adapter: new PrismaPg(pool) }), vi.fn()];
  await expect(defaults.inbox.createTables(db)).rejects.toMatchObject({ code: "UNSUPPORTED_LIBRARY" });
  await expect(defaults.inbox.run(db, event, handler)).rejects.toMatchObject({ code: "UNSUPPORTED_LIBRARY" });
  expect(handler).not.toHaveBeenCalled();
});

describe.each([["their own schema", ownSchema], ["the default names", defaults]])("tables with %s", (_, tables) => {
  // Outside soak runs, the default names are tested only with the tools that drop unknown tables without asking.
  test.each(Object.entries(tools).filter(([name]) => soak(0, 1) === 1 || tables === ownSchema || name.endsWith("push")))(
    "survive %s",
    async (_, migrate) => {
      await setUp(tables);
      const before = await indexes();
      await migrate(tables === defaults);
      // The tool has created its own table. The indexes, the inbox record and the outbox row must still exist.
      await pool.query("SELECT id FROM orders");
      expect(await indexes()).toEqual(before);
      expect((await tables.inbox.run(pool, event, () => undefined)).decision).toBe("DUPLICATE");
      const rewriting = tables.inbox.run(
        pool, { ...event, id: "2" }, (tx) => tables.outbox.write(tx, { id: "out" }).then(ignore),
      );
      await expect(rewriting).rejects.toMatchObject({ code: "EXISTS" });
    },
  );

  test("are not replaced by empty tables with the other names", async () => {
    await setUp(tables);
    const before = await indexes();
    for (const table of Object.values(tables === defaults ? ownSchema : defaults)) {
      await expect(table.createTables(pool)).rejects.toMatchObject({ code: "42P07" }); // duplicate_table
    }
    expect(await indexes()).toEqual(before);
  });
});

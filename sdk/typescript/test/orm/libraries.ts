/** Every supported library, set up with the hooks that change names and values. `tx` is inferred, so tsc checks its type. */

import { PrismaPg } from "@prisma/adapter-pg";
import { drizzle } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import { drizzle as drizzlePostgres } from "drizzle-orm/postgres-js";
import knex, { type Knex } from "knex";
import { CamelCasePlugin, Kysely, ParseJSONResultsPlugin, PostgresDialect, sql, type Transaction as KyselyTransaction } from "kysely";
import pg from "pg";
import postgres from "postgres";
import postgres3 from "postgres3";
import { DataSource, EntitySchema, type EntityManager } from "typeorm";
import { expectTypeOf } from "vitest";
import type { Database, Transaction, TransactionOf } from "../../src/pg.js";
import { hasMethods } from "../../src/pg/shape.js";
import type { SchemaConnection } from "../pg/postgres.js";
import { PrismaClient } from "./generated/client.js";

/** The same operations in each library's own API. */
export interface Operations<Tx> {
  /** Adds a row to the ledger. */
  insert(tx: Tx, eventId: string): PromiseLike<unknown>;
  raw(tx: Tx, statement: string): PromiseLike<unknown>;
  transaction(work: (tx: Tx) => Promise<unknown>): Promise<unknown>;
  nested(tx: Tx, work: (tx: Tx) => Promise<unknown>): Promise<unknown>;
  close(): Promise<unknown>;
}

export interface Library extends Operations<object> {
  readonly db: Database;
}

function library<D extends Database>(db: D, operations: Operations<Extract<TransactionOf<D>, Transaction>>): Library {
  return { db, ...operations };
}

/** The size of every pool. */
export const max = 4;
/** The OIDs of bool, bytea, int8, int2 and timestamptz, whose parsers applications often replace. */
const parsed = [16, 17, 20, 21, 1184];
const parse = (value: string) => ({ custom: value });
const builtIn: (oid: number) => unknown = pg.types.getTypeParser;
const types = { getTypeParser: (oid: number) => (parsed.includes(oid) ? parse : builtIn(oid)) };
const ledger = pgTable("ledger", { eventId: text() });
const ignore = (): undefined => undefined;

function poolAt(place: SchemaConnection): pg.Pool {
  return new pg.Pool({ ...place, max, types }).on("error", ignore);
}

function postgresOptions({ options, ...place }: SchemaConnection) {
  const custom = { to: 17, from: parsed, parse, serialize: String };
  return { ...place, max, backoff: () => 0, onnotice: ignore, connection: { options }, types: { custom } };
}

/** Converts keys at every depth, as a typical postProcessResponse hook does. */
function camelKeys(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(camelKeys);
  if (typeof value !== "object" || value === null) return value;
  const entries = Object.entries(value).filter(([key]) => !key.startsWith("_"));
  return Object.fromEntries(entries.map(([key, inner]) => [postgres.toCamel(key), camelKeys(inner)]));
}

async function withSavepoint(run: (statement: string) => Promise<unknown>, work: () => Promise<unknown>): Promise<void> {
  await run("SAVEPOINT step");
  await work().catch(async (error: unknown) => {
    await run("ROLLBACK TO step");
    throw error;
  });
}

export const libraries: Record<string, (place: SchemaConnection) => Library | Promise<Library>> = {
  "node-postgres": (place) => {
    const pool = poolAt(place);
    expectTypeOf<TransactionOf<typeof pool>>().toEqualTypeOf<pg.PoolClient>();
    return library(pool, {
      insert: (tx, id) => tx.query("INSERT INTO ledger (event_id) VALUES ($1)", [id]),
      raw: (tx, statement) => tx.query(statement),
      transaction: async (work) => {
        const client = await pool.connect();
        await drizzle(client).transaction(() => work(client)).finally(() => client.release());
      },
      nested: (tx, work) => withSavepoint((statement) => tx.query(statement), () => work(tx)),
      close: () => pool.end(),
    });
  },
  Drizzle: (place) => {
    const db = drizzle(poolAt(place), { casing: "snake_case", schema: { ledger } });
    expectTypeOf<TransactionOf<typeof db>["query"]>().toHaveProperty("ledger");
    return library(db, {
      insert: (tx, eventId) => tx.insert(ledger).values({ eventId }),
      raw: (tx, statement) => tx.execute(statement),
      transaction: (work) => db.transaction(work),
      nested: (tx, work) => tx.transaction(work),
      close: () => db.$client.end(),
    });
  },
  "Drizzle over postgres.js 3": (place) => {
    const client = postgres3({ ...postgresOptions(place), transform: postgres3.camel });
    const db = drizzlePostgres(client as unknown as postgres.Sql, { casing: "snake_case" });
    return library(db, {
      insert: (tx, eventId) => tx.insert(ledger).values({ eventId }),
      raw: (tx, statement) => tx.execute(statement),
      transaction: (work) => db.transaction(work),
      nested: (tx, work) => tx.transaction(work),
      close: () => client.end({ timeout: 0 }),
    });
  },
  Kysely: (place) => {
    type Tables = { ledger: { eventId: string } };
    const plugins = [new CamelCasePlugin(), new ParseJSONResultsPlugin()];
    const pool = poolAt(place).on("connect", (client) => client.on("error", ignore));
    const db = new Kysely<Tables>({ dialect: new PostgresDialect({ pool }), plugins });
    expectTypeOf<TransactionOf<typeof db>>().toEqualTypeOf<KyselyTransaction<Tables>>();
    return library(db, {
      insert: (tx, eventId) => tx.insertInto("ledger").values({ eventId }).execute(),
      raw: (tx, statement) => sql.raw(statement).execute(tx),
      transaction: (work) => db.transaction().execute(work),
      nested: (tx, work) => withSavepoint((statement) => sql.raw(statement).execute(tx), () => work(tx)),
      close: () => db.destroy(),
    });
  },
  Knex: (place) => {
    const db = knex({
      client: "pg",
      connection: { ...place, types },
      pool: { min: 0, max },
      log: { warn: ignore },
      wrapIdentifier: (name, quote) => quote(postgres.fromCamel(name)),
      postProcessResponse: camelKeys,
    });
    expectTypeOf<TransactionOf<typeof db>>().toEqualTypeOf<Knex.Transaction>();
    return library(db, {
      insert: (tx, eventId) => tx("ledger").insert({ eventId }),
      raw: (tx, statement) => tx.raw(statement),
      transaction: (work) => db.transaction(work),
      nested: (tx, work) => tx.transaction(work),
      close: () => db.destroy(),
    });
  },
  TypeORM: async (place) => {
    const entry = new EntitySchema<{ id: number; eventId: string }>({
      name: "ledger",
      columns: { id: { type: Number, primary: true, generated: true }, eventId: { type: String, name: "event_id" } },
    });
    const db = await new DataSource({ type: "postgres", driver: pg, entities: [entry], extra: { ...place, max, types } }).initialize();
    expectTypeOf<TransactionOf<typeof db | typeof db.manager>>().toEqualTypeOf<EntityManager>();
    return library(db, {
      insert: (tx, eventId) => tx.getRepository(entry).save({ eventId }),
      raw: (tx, statement) => tx.query(statement),
      transaction: (work) => db.transaction(work),
      nested: (tx, work) => tx.transaction(work),
      close: () => db.destroy(),
    });
  },
  "postgres.js 3": (place) => {
    const db = postgres3({ ...postgresOptions(place), transform: postgres3.camel });
    return library(db, {
      insert: (tx, eventId) => tx`INSERT INTO ledger ${tx({ eventId })}`,
      raw: (tx, statement) => tx.unsafe(statement),
      transaction: (work) => db.begin(work),
      nested: (tx, work) => tx.savepoint(work),
      close: () => db.end({ timeout: 0 }),
    });
  },
  "postgres.js 4": (place) => {
    const db = postgres({ ...postgresOptions(place), transform: postgres.camel });
    return library(db, {
      insert: (tx, eventId) => tx`INSERT INTO ledger ${tx({ eventId })}`,
      raw: (tx, statement) => tx.unsafe(statement),
      transaction: (work) => db.begin(work),
      nested: (tx, work) => tx.savepoint(work),
      close: () => db.end(),
    });
  },
  Prisma: (place) => {
    const adapter = new PrismaPg({ ...place, max }, { schema: /schema_\d+/.exec(place.options)![0] });
    const client = new PrismaClient({ adapter, transactionOptions: { maxWait: 120_000, timeout: 120_000 } });
    expectTypeOf<TransactionOf<typeof client>>().toHaveProperty("entry");
    const db = client.$extends({});
    return library(db, {
      insert: (tx, eventId) => tx.entry.create({ data: { eventId } }),
      raw: (tx, statement) => tx.$executeRawUnsafe(statement),
      transaction: (work) => db.$transaction(work),
      // Nested transactions need Prisma 7.5.
      nested: (tx, work) => hasMethods(tx, "$transaction")
        ? tx.$transaction(work)
        : withSavepoint((statement) => tx.$executeRawUnsafe(statement), () => work(tx)),
      close: () => db.$disconnect(),
    });
  },
};

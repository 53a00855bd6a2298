/** Creates the tables of an inbox or an outbox through any supported library. */

import { poolOf } from "./database.js";
import type { QueryFn } from "./driver.js";
import { rowReader } from "./record.js";
import { runStatements } from "./run.js";

/** Concurrent CREATE TABLE IF NOT EXISTS statements can fail, so their callers take turns. The key is "warifu" in ASCII. */
const lock = "SELECT 1 FROM pg_advisory_xact_lock(131260415043189)";

/**
 * Runs the script `ddl` in one transaction, unless `table` exists. Even with IF NOT EXISTS, CREATE INDEX would block a live
 * table's writers.
 */
export async function createTables(kind: "inbox" | "outbox", db: object, table: string, ddl: string): Promise<void> {
  await runStatements(poolOf(`${kind}: createTables`, db), undefined, async (query) => {
    await query("SET TRANSACTION ISOLATION LEVEL READ COMMITTED"); // to see what the lock's previous holder committed
    await query(lock);
    const { rows } = await query("SELECT (to_regclass($1::TEXT) IS NULL)::TEXT AS missing", [table]);
    if (rowReader(rows[0])("missing") !== "true") return;
    await refuseSecondTable(query, kind, table);
    await createSchema(query, table);
    for (const statement of ddl.replace(/^--.*\n/gm, "").split(";\n").slice(0, -1)) await query(statement);
  });
}

/** Stops a switch between the default name and the documented one, which would leave the existing rows behind. */
async function refuseSecondTable(query: QueryFn, kind: string, table: string): Promise<void> {
  const names = [`warifu_${kind}`, `warifu_events.${kind}`];
  const other = names.find((name) => name !== table);
  if (other === undefined || !names.includes(table)) return;
  // to_regclass would fail on a schema that this role may not use.
  const { rows } = await query(`SELECT 1 FROM pg_tables WHERE schemaname || '.' || tablename = $1::TEXT
    OR (tablename::TEXT = $1::TEXT AND schemaname = ANY (current_schemas(false)))`, [other]);
  if (rows.length === 0) return;
  const message = `${kind}: ${other} exists, and ${table} would start without its rows; set table to "${other}", or run ddl() to have both`;
  throw Object.assign(new Error(message), { code: "42P07" }); // duplicate_table
}

/** Even with IF NOT EXISTS, CREATE SCHEMA would need a privilege on the database. */
async function createSchema(query: QueryFn, table: string): Promise<void> {
  const schema = table.slice(0, Math.max(table.indexOf("."), 0));
  if (schema === "") return;
  const { rows } = await query("SELECT 1 FROM pg_namespace WHERE nspname::TEXT = $1::TEXT", [schema]);
  if (rows.length === 0) await query(`CREATE SCHEMA "${schema}"`);
}

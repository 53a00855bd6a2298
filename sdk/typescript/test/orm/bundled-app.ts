/** An app that loses its connection once with each library. It prints how often each handler ran. */

import process from "node:process";
import pg from "pg";
import { createInbox } from "../../src/pg.js";
import type { SchemaConnection } from "../pg/postgres.js";
import { libraries } from "./libraries.js";

const place = JSON.parse(process.argv[2]!) as SchemaConnection;
const inbox = createInbox({ redeliveryWindowMs: 3_600_000 });
const observer = new pg.Pool(place);
const kill = `SELECT pg_terminate_backend(pid, 60000) FROM pg_locks JOIN pg_database AS d ON d.oid = database
  WHERE datname = current_database() AND relation = 'ledger'::regclass AND mode = 'RowExclusiveLock'`;

const runs: Record<string, number | string> = {};
await inbox.createTables(observer);
for (const [id, connect] of Object.entries(libraries)) {
  const library = await connect(place);
  let count = 0;
  runs[id] = await inbox.run(library.db, { consumer: "bundled", id }, async (tx) => {
    await library.insert(tx, id);
    if (++count > 1) return;
    await observer.query(kill);
    await observer.query("SELECT 1"); // lets the library notice
  }).then(() => count, String);
  await library.close();
}
await observer.end();
console.log(JSON.stringify(runs));

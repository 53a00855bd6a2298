/** Tests the configuration and SQL of the inbox, which records events in the application's PostgreSQL database. */

import { readFileSync } from "node:fs";
import type pg from "pg";
import { expect, expectTypeOf, test } from "vitest";
import { createInbox, ddl } from "../../src/pg.js";
import type { ClientOf, Dialect, Inbox, InboxConfig, PooledClient, Queryable, TransactionClient } from "../../src/pg.js";
import { savepoint } from "../../src/pg/queries.js";
import { statementsOf } from "../../src/pg/statements.js";

const day = 86_400_000;
const hour = 3_600_000;

test("a configuration at its limits is accepted", () => {
  const config: InboxConfig = {
    redeliveryWindowMs: 400 * day,
    retentionMs: 400 * day,
    table: "a_1.b_2",
    maxBody: 16 << 20,
    attempts: 100,
    sweepBatch: 10_000,
    sweepEveryMs: 1,
  };
  expect(createInbox(config).ddl()).toContain("CREATE TABLE IF NOT EXISTS a_1.b_2 (");
});

test.each<[InboxConfig, readonly string[]]>([
  [{ redeliveryWindowMs: 0 }, ["redeliveryWindowMs 0ms"]],
  [{ redeliveryWindowMs: NaN }, ["redeliveryWindowMs", "retentionMs"]],
  [{ redeliveryWindowMs: 401 * day }, ["redeliveryWindowMs", "retentionMs"]],
  [{ redeliveryWindowMs: 4 * hour, retentionMs: 4 * hour - 1 }, ["shorter than the redelivery window of 4h"]],
  [
    { redeliveryWindowMs: 1, table: "Seen", maxBody: -1, attempts: 101, sweepEveryMs: 0, sweepBatch: 10_001 },
    ['table "Seen"', "redeliveryWindowMs", "maxBody", "attempts", "sweepEveryMs", "sweepBatch"],
  ],
])("one error lists every invalid setting: %j", (config, expectedTexts) => {
  const create = (): Inbox => createInbox(config);
  expect(create).toThrow(TypeError);
  for (const text of expectedTexts) expect(create).toThrow(text);
});

test("invalid tenant names and unknown dialects are rejected", () => {
  const inbox = createInbox({ redeliveryWindowMs: hour });
  for (const name of ["", "a b", "x".repeat(129)]) expect(() => inbox.forTenant(name)).toThrow("field tenant must be");
  // Plain JavaScript can pass these.
  for (const dialect of ["oracle", "", "toString"]) expect(() => ddl(dialect as Dialect)).toThrow(
    "must be postgres or cockroach",
  );
});

/** Maps our SQL to the Go SDK's. We select times and bytes as text, and Go uses the driver's types. */
const goEquivalents: Readonly<Record<string, string>> = {
  " floor(extract(epoch FROM now()) * 1000)::INT8::TEXT AS now_ms": " now()",
  "encode(i.key_hash, 'hex') AS key_hex": "i.key_hash",
};

// The statements for events and side rows take their lists in another form than Go's. go.ts checks that both share the records.
test("the SQL of sweeps, new side rows and savepoints matches the Go SDK's, except for casts to text", () => {
  const { poison, sweepScan, sweep, clock, sideLock } = statementsOf("warifu_inbox");
  const newSideRow = (text: string) => [/INSERT[^)]*\)/, /\$2::TEXT, .*\n.*now\(\) \+/].map((part) => part.exec(text)![0]);
  expect(newSideRow(sideLock)).toEqual(newSideRow(readFileSync(new URL("../../../go/internal/attempts/queries/lock.sql", import.meta.url), "utf8")));
  for (const [name, ours] of Object.entries({ poison, sweep_scan: sweepScan, sweep, clock })) {
    const file = new URL(`../../../go/inbox/sql/postgres/queries/${name}.sql`, import.meta.url);
    const theirs = readFileSync(file, "utf8").replace(/^--.*\n/gm, "").trim();
    const same = Object.entries(goEquivalents).reduce((text, [from, to]) => text.replace(from, to), ours);
    expect([name, same.replace(/\s+/g, " ")]).toEqual([name, theirs.replace(/\s+/g, " ")]);
  }
  for (const name of ["set", "undo", "release"] as const) {
    const file = new URL(`../../../go/inbox/sql/savepoint/${name}.sql`, import.meta.url);
    expect(readFileSync(file, "utf8")).toContain(savepoint[name].replace("_effect", "_event"));
  }
});

test("a custom table name replaces the default in every statement", () => {
  const other = statementsOf("app.seen");
  for (const [name, text] of Object.entries(statementsOf("warifu_inbox"))) {
    expect(other[name as keyof typeof other]).toBe(text.replaceAll("warifu_inbox", "app.seen"));
  }
});

test("node-postgres types are assignable, and a handler gets its pool's client type", () => {
  expectTypeOf<pg.Pool>().toExtend<Queryable>();
  expectTypeOf<pg.Client>().toExtend<TransactionClient>();
  expectTypeOf<pg.PoolClient>().toExtend<PooledClient>();
  expectTypeOf<ClientOf<pg.Pool>>().toEqualTypeOf<pg.PoolClient>();
  interface Own extends PooledClient {
    readonly own: true;
  }
  expectTypeOf<ClientOf<{ connect(): Promise<Own> }>>().toEqualTypeOf<Own>();
});

/** Real libraries with one undocumented member changed, as an upgrade might do. The SDK must refuse them. */

import { drizzle } from "drizzle-orm/node-postgres";
import pg from "pg";
import postgres3 from "postgres3";
import { expect, onTestFinished, test, vi } from "vitest";
import { ConfigError, createConsumer, messageId, withInbox } from "../../src/consumer.js";
import type { Database } from "../../src/pg.js";
import { FakeBroker } from "../consumer/setup.js";
import { event, ignore, inbox, type Fixture } from "./fixture.js";

function replacing<T extends object>(target: T, name: string, value: unknown): T {
  return new Proxy(target, { get: (_, key) => (key === name ? value : Reflect.get(target, key)) });
}

const changes: Record<string, (fixture: Fixture) => Database> = {
  "Drizzle without session.client": (fixture) => replacing(drizzle(fixture.observer), "session", {}),
  "Drizzle that keeps its connection elsewhere": (fixture) => {
    const db = drizzle(fixture.observer);
    const transaction = (work: (tx: object) => Promise<void>) =>
      db.transaction(
        (tx) => work(replacing(replacing(tx, "execute", tx.execute.bind(tx)), "session", { client: fixture.observer })),
      );
    return replacing(db, "transaction", transaction);
  },
  "Kysely without getExecutor": (fixture) => {
    const db = fixture.library.db as Database & { withoutPlugins(): unknown };
    return { transaction: ignore, executeQuery: ignore, withoutPlugins: () => db.withoutPlugins() };
  },
  "postgres.js 3 whose queries have no handler": ({ connection: { options, ...place } }) => {
    const sql = postgres3({ ...place, connection: { options } });
    onTestFinished(() => sql.end());
    const begin = (work: (tx: object) => Promise<void>) =>
      sql.begin((tx) => work(replacing(tx, "unsafe", async (text: string) => tx.unsafe(text))));
    return replacing(sql, "begin", begin);
  },
  "pg without secretKey": (fixture) => {
    const pool = new pg.Pool(fixture.connection).on("connect", (client) => Reflect.deleteProperty(client, "secretKey"));
    onTestFinished(() => pool.end());
    return pool;
  },
};

export function changedLibraryTests(fixture: Fixture): void {
  const refusal = { code: "UNSUPPORTED_LIBRARY" };

  test.each(Object.entries(changes))("refuses %s before a handler runs", async (_, change) => {
    const [db, handler] = [change(fixture), vi.fn()];
    await expect(inbox.createTables(db)).rejects.toMatchObject(refusal);
    await expect(inbox.run(db, event, handler)).rejects.toMatchObject(refusal);
    expect(handler).not.toHaveBeenCalled();
  });

  test.each(Object.entries(changes).slice(1))("a consumer does not start with %s", async (_, change) => {
    const handler = withInbox(inbox, change(fixture), ignore);
    const consumer = createConsumer({ name: "orders", broker: new FakeBroker(), id: messageId(), handler, logger: { warn: ignore } });
    await expect(consumer.run(new AbortController().signal)).rejects.toThrow(ConfigError);
  });
}

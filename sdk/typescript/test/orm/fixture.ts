/** One library's schema, with a ledger of effects that is read through a separate pool. */

import pg from "pg";
import { afterAll, beforeAll, beforeEach } from "vitest";
import { createInbox, createOutbox, type InboxHandler, type InboxResult, type Transaction } from "../../src/pg.js";
import type { Database, SchemaConnection } from "../pg/postgres.js";
import type { Library } from "./libraries.js";

export const inbox = createInbox({ redeliveryWindowMs: 3_600_000, attempts: 100 });
export const outbox = createOutbox();
export const event = { consumer: "orders", id: "e" };
export const failure = new Error("the handler failed");
export const ignore = (): undefined => undefined;

/** Inserting "raise 40001" into the ledger fails with that SQLSTATE, and "defer 40001" does so at COMMIT. */
const schema = `
  CREATE TABLE ledger (id SERIAL PRIMARY KEY, event_id TEXT NOT NULL);
  CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE USING errcode = right(NEW.event_id, 5); END $$;
  CREATE TRIGGER raises AFTER INSERT ON ledger FOR EACH ROW WHEN (NEW.event_id LIKE 'raise %') EXECUTE FUNCTION fail();
  CREATE CONSTRAINT TRIGGER defers AFTER INSERT ON ledger INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.event_id LIKE 'defer %') EXECUTE FUNCTION fail()`;

export class Fixture {
  connection!: SchemaConnection;
  library!: Library;
  observer!: pg.Pool;

  constructor(database: () => Database, readonly connect: (connection: SchemaConnection) => Library | Promise<Library>) {
    beforeAll(async () => {
      this.connection = await database().schema(schema);
      this.observer = new pg.Pool(this.connection);
      this.library = await connect(this.connection);
      await Promise.all([inbox, inbox, outbox, outbox].map((box) => box.createTables(this.library.db)));
    });
    beforeEach(async () => {
      await this.observer.query("DELETE FROM ledger; DELETE FROM warifu_inbox; DELETE FROM warifu_outbox");
    });
    afterAll(() => Promise.all([this.library.close(), this.observer.end()]));
  }

  readonly insert = async (tx: object, id: unknown = "e"): Promise<void> => {
    await this.library.insert(tx, typeof id === "string" ? id : "e"); // as a handler, it receives a signal
  };

  async raw(tx: object, statement: string): Promise<void> {
    await this.library.raw(tx, statement);
  }

  run(handler: InboxHandler<object>, signal?: AbortSignal): Promise<InboxResult> {
    return inbox.run(this.library.db, event, handler, signal && { signal });
  }

  apply(tx: object, handler: InboxHandler<object>, id = event.id): Promise<InboxResult> {
    return inbox.apply(tx as Transaction, { ...event, id }, handler);
  }

  async column(query: string): Promise<unknown[]> {
    return (await this.observer.query<[unknown]>({ text: query, rowMode: "array" })).rows.flat();
  }

  /** The committed effects, and the number of inbox records. */
  async effectsAndRecordCount(): Promise<unknown[]> {
    return this.column("SELECT array(SELECT event_id FROM ledger ORDER BY 1), count(*)::INT FROM warifu_inbox");
  }
}

export function latch(): { readonly opened: Promise<void>; readonly open: () => void } {
  let open!: () => void;
  return { opened: new Promise((resolve) => (open = resolve)), open };
}

/**
 * An inbox and an outbox for PostgreSQL, through node-postgres, Drizzle, Kysely, Knex, TypeORM, postgres.js or Prisma.
 * They need no Warifu server, and can share their tables with the Go SDK. The inbox records an event and applies its
 * effect in one transaction of your own database.
 *
 * ```ts
 * const inbox = createInbox({ redeliveryWindowMs: 4 * 3_600_000 });
 * const result = await inbox.run(pool, event, async (tx) => {
 *   await tx.query("UPDATE stock SET quantity = quantity - 3 WHERE item = 'snack'");
 *   return { body: "taken" };
 * });
 * if (result.accepted) ack();
 * ```
 *
 * Changes that a handler makes through the given transaction are committed exactly once per event, together with the
 * outcome, for as long as the event is retained. This holds despite killed processes, lost responses and concurrent
 * deliveries. Effects outside the transaction, such as email, API calls or writes to another database, happen at
 * least once.
 *
 * The guarantee depends on the database. If it loses an acknowledged commit, it loses both the record and the
 * effect, and the next delivery applies both again. Expired records are deleted only if you run a sweep.
 *
 * The rules under "Clocks" and "Table and retention" in the Go package's documentation apply here too:
 * `go doc github.com/warifu/warifu/sdk/go/inbox`.
 *
 * A library's camelCase plugins and custom type parsers need no setup, as long as TEXT stays a string. The SDK needs
 * a few undocumented members of node-postgres, Drizzle, Kysely and postgres.js. If a version lacks one,
 * `createTables`, `inbox.run` and `transaction` throw an error with the code UNSUPPORTED_LIBRARY before your code
 * runs, and a consumer does not start. They also refuse Prisma 6 with `engineType = "client"`, which loses a pool
 * slot whenever a COMMIT or ROLLBACK fails.
 *
 * Listen for the pool's "error" event with `pool.on("error", …)`. node-postgres emits it when an idle connection
 * breaks, and the process exits if there is no listener. Transaction-mode connection poolers work, because the inbox
 * uses no session state or named prepared statements.
 *
 * Use `disposition` and `dispositionOf` from `@warifu/client` to decide what to do with the message.
 *
 * @module
 */

export type { InboxHandler, InboxResult } from "./pg/apply.js";
export type { InboxBatchResult, InboxFailed } from "./pg/batch-state.js";
export type { InboxBatchHandler } from "./pg/run-batch.js";
export type { Answer, ClientOf, ConnectionPool, PooledClient, Queryable, TransactionClient } from "./pg/driver.js";
export type { InboxConfig } from "./pg/config.js";
export type { BatchInbox, DatabaseInbox, DeliveryOptions, Inbox } from "./pg/inbox.js";
export { createInbox } from "./pg/inbox.js";
export type { Database, Executor, Transaction, TransactionOf } from "./pg/executor.js";
export { OutboxError, type OutboxEvent } from "./pg/outbox/event.js";
export { createOutbox, type Outbox, type OutboxConfig } from "./pg/outbox/outbox.js";
export { isRetryable } from "./pg/retry.js";
export { transaction } from "./pg/transaction.js";
export type { Dialect } from "./pg/statements.js";
export { ddl } from "./pg/statements.js";

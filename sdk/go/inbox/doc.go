// Package inbox deduplicates events in your own database, without a Warifu server.
// [Inbox.Apply] writes a record of the event in the same transaction as the
// handler's changes. Later deliveries of the event get the stored outcome and do
// not run the handler.
//
//	db := sqltx.PostgresDB(pool) // or PostgresSQLDB(db, nil), or SQLiteDB(db)
//	result, err := inbox.Run(ctx, in, db, event, func(ctx context.Context, tx pgx.Tx) (warifu.Completion, error) {
//		_, err := tx.Exec(ctx, "UPDATE stock SET quantity = quantity - 3 WHERE item = 'snack'")
//		return warifu.Completion{Body: []byte("taken")}, err
//	})
//	if result.Accepted {
//		ack()
//	}
//
// [RunBatch] applies many events in one transaction.
//
// # Guarantees
//
// The changes that a handler makes through its transaction are committed exactly
// once per event, for as long as the event's record is retained. The database
// commits the changes and the record atomically, so this holds despite crashes, lost
// responses and concurrent deliveries. Effects outside the transaction are not
// covered.
//
//	Handler                      Result
//	writes through tx            committed once, with the record
//	rejects the event            only the rejection is committed
//	returns an error or panics   nothing is committed
//	runs ROLLBACK, then writes   the event is in doubt; see Handler
//	has an effect outside tx     the effect can repeat
//
// For an outside effect, such as an email, an API call or a write to another
// database, use package outbox or make the call idempotent. An event that arrives
// after its record was deleted runs again, so the retention must cover the
// redelivery window.
//
// The guarantee depends on the database's durability. A database can lose an
// acknowledged commit with synchronous_commit=off, after promoting a lagging replica,
// or in a restore. It then loses the record and the changes together, and the next
// delivery runs the handler again. Any effect that had already left the database
// happens twice.
//
// # Rejections
//
// A rejection undoes all of the handler's changes, including its outbox events. It is stored
// even after an SQL error, such as a unique violation, but not after a lost connection. To
// commit the changes with the rejection, set Config.KeepRejectedWrites.
//
// On PostgreSQL and CockroachDB, [Run] rolls back and stores the rejection in a second
// transaction. A concurrent delivery can run its handler in between. If that one commits
// first, Run returns its outcome as Replayed, so act on the Result and not on what the
// handler decided.
//
// [Inbox.Apply] uses a savepoint instead. PostgreSQL tracks 64 subtransactions of a
// transaction in shared memory, and more slow down other sessions while it is open. Apply at
// most that many events in one transaction.
//
// # Synchronous replication
//
// When PostgreSQL's wait for a synchronous standby is cancelled, the commit becomes
// visible and reports success, although a failover can still lose it. If
// synchronous_standby_names is set:
//
//   - A duplicate locks the record, so its commit waits for the standby too.
//   - After its commit, [Run] locks the record in a new transaction, commits, and checks
//     pg_stat_replication. That costs two short transactions and a second
//     replication wait. Run does not accept the event until the check passes.
//   - Grant the role pg_read_all_stats, so that Run can compare WAL positions.
//     Otherwise it sees only how many standbys are connected, and misses a stalled
//     standby if another session cancels both replication waits.
//   - [Inbox.Apply] cannot see your commit. If commits can be cancelled, call Run
//     with the same event and handler before you acknowledge the message.
//
// # Concurrent deliveries
//
// When two transactions apply the same event, the second waits for the first and
// never sees a partial result.
//
//	Database                      After waiting, the second transaction
//	PostgreSQL, READ COMMITTED    replays the outcome, or runs the handler if
//	                              the first rolled back
//	PostgreSQL, REPEATABLE READ   fails with SQLSTATE 40001 if the first committed
//	or SERIALIZABLE
//	CockroachDB                   behaves as on PostgreSQL, but 40001 has more causes
//	SQLite                        fails with SQLITE_BUSY if busy_timeout passes
//
// These errors never mean that the event was processed. [IsRetryable] recognizes
// them, and [Run] retries the transaction. The wait is limited by the context and by
// lock_timeout or busy_timeout. SQLite transactions must start with BEGIN IMMEDIATE,
// as those of [sqltx.SQLiteDB] do.
//
// # Hung handlers
//
// If a handler is still running 250 ms after its context is done, [Run] cancels its
// statement and closes its connection. That rolls back the transaction, releases its locks
// and frees its slot in the pool. The handler's later statements fail. Run returns when
// the handler does. These limits apply:
//
//   - If you pass a wrapper around a *pgxpool.Pool, the pool slot is freed only when the
//     handler returns.
//   - Among the database/sql drivers, Run can cancel a running statement only on pgx. On
//     SQLite, a statement without the handler's context keeps the write lock until it ends.
//     Rows queried without that context keep the pool slot until they are closed.
//   - SQLite rolls back by itself when a cancellation interrupts a write. If the handler
//     ignores that error and at once writes with another context, that write commits.
//   - With [sqltx.SQLiteDB], a goroutine that ignores the handler's context can write between the
//     rollback and the release of the connection.
//   - Closing the last connection to an in-memory SQLite database deletes the database.
//   - With [Inbox.Apply], you must end the transaction of a hung handler yourself.
//
// # CockroachDB
//
// The inbox's statements are checked with CockroachDB's SQL parser, but they have not been run
// on a CockroachDB server. CockroachDB releases from 25.2 up to 25.4.3 and 26.1.0 could lose a
// transaction's earlier writes if it used a savepoint to continue after a failed statement.
// [Inbox.Apply] does that if a handler rejects its event after an SQL error. [Run] does not.
//
// # Table and retention
//
// [DDL] returns the schema, and "warifu inbox ddl" prints it. The primary key is a hash
// of the tenant, consumer and event ID, so long IDs cannot exceed an index size limit.
// The three values are also stored as plain text.
//
// A record stays until [Inbox.Sweep] or [Inbox.RunSweeper] deletes it. They delete it no
// earlier than one hour after Config.Retention has passed, by both the database's clock
// and this process's. If no sweep runs, the table keeps growing and expired events are
// still deduplicated.
//
// Rows whose consumer ends in "#attempts" hold the consumer loop's crashes and retry schedules. The sweep deletes
// them like records.
//
// # Clocks
//
// The inbox compares the database's clock with this process's, so that one wrong clock does not
// shorten the retention:
//
//   - A record's retention starts at the later of the two times, within a minute.
//   - A sweep uses the earlier time. The sweeper logs a warning while the database is more than an
//     hour ahead.
//   - If the clocks differ by more than a minute, both must refuse an event's Time as too old or
//     invalid. If only the database's clock refuses it, or only this process's finds it too old,
//     the call returns [warifu.ErrUnavailable].
//
// The comparison misses two clocks that are wrong together, as with SQLite or a database on the
// application's host. It also misses a jump between the statements of one sweep batch.
// [Inbox.RunSweeper] pauses after a jump only if it was running before the jump.
package inbox

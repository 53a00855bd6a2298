// Package inbox makes the effect of an event and the note that it happened one
// transaction of the caller's own database. It needs no server: [Inbox.Apply]
// writes one row beside the caller's changes, and every later delivery of the same
// event is answered with what that row keeps.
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
// # What is promised
//
// Of what a handler changes through the transaction it was given, and of nothing
// else: it is committed exactly once for each event, as long as the event is
// remembered, together with its outcome. Processes that are killed, replies that
// are lost and deliveries at the same time change nothing about that, because the
// database commits the row and the effect together or neither.
//
//	what the handler does                      how often it happens
//	changes rows through tx                    once, with the record
//	rejects its event, changes nothing         the rejection is recorded once
//	rejects after changes, UndoRejected        the changes never, the rejection once
//	rejects after changes, without             the changes once, with the rejection
//	fails or panics                            never
//	sends mail, calls an API, other database   once or more: use package outbox,
//	                                           or an idempotent call
//	anything, of an event forgotten            again: retention covers the
//	                                           redelivery window
//
// The promise is the database's: one that loses commits after it has acknowledged
// them (synchronous_commit=off, a replica promoted too early, a restore) loses
// record and effect together, and the next delivery makes both again. Effects that
// have left the database by then are made twice.
//
// # Synchronous replication
//
// When PostgreSQL's wait for a synchronous standby is cancelled, the commit becomes
// visible and reports success, although a failover can still lose it. Where
// synchronous_standby_names is set:
//
//   - A duplicate locks the record, so its commit waits for the standby too.
//   - After its commit, [Run] commits a lock on the record and checks
//     pg_stat_replication. That costs two short transactions and a second
//     replication wait. Until the check passes, Run accepts nothing.
//   - Grant the role pg_read_all_stats, so that Run can compare WAL positions.
//     Otherwise it sees only how many standbys are connected, and misses a stalled
//     one if another session cancels both waits.
//   - [Inbox.Apply] cannot see your commit. If commits can be cancelled, call Run
//     with the same event and handler before you ack.
//
// # Two at the same time
//
// The second transaction never sees half of the first one.
//
//	PostgreSQL, READ COMMITTED    waits, then replays the first one's outcome,
//	                              or runs when the first one was rolled back
//	PostgreSQL, REPEATABLE READ   waits, then SQLSTATE 40001: run it again
//	and SERIALIZABLE
//	CockroachDB                   as PostgreSQL; 40001 comes for more reasons
//	SQLite                        waits for busy_timeout, then SQLITE_BUSY: run
//	                              it again
//
// [IsRetryable] knows these errors, and [Run] acts on them; they never mean that
// the event is done. How long a transaction waits is bounded by its context, and by
// lock_timeout or busy_timeout. On SQLite transactions begin with BEGIN IMMEDIATE,
// which [sqltx.SQLiteDB] sees to.
//
// The statements are held to CockroachDB's grammar by its own parser. They have
// not been run on a CockroachDB server. UndoRejected sets a savepoint; releases of
// CockroachDB from 25.2 on, up to 25.4.3 and 26.1.0, could lose earlier writes of a
// transaction that went on after a failed statement by means of one.
//
// # Table and retention
//
// `warifu inbox ddl` and [DDL] print the table. Its key is a hash of tenant,
// consumer and event ID, so that long IDs meet no limit of an index; the three
// stand beside it in the clear. An event is remembered until [Inbox.Sweep] or
// [Inbox.RunSweeper] deletes its row, an hour after Config.Retention at the
// earliest and by the database's clock. Nothing else forgets: where no sweep runs,
// the table grows and events stay duplicates.
package inbox

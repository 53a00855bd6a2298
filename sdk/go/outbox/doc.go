// Package outbox implements the transactional outbox pattern. You write an event in the
// same transaction as the change that it describes, and a [Relay] publishes it after
// the commit.
//
//	box, err := outbox.New(outbox.Config{})
//	...
//	// in the business transaction
//	_, err = box.Write(ctx, sqltx.Postgres(tx), outbox.Event{Key: "order-42", Topic: "orders", Body: body})
//	...
//	// in one or more processes
//	relay, err := outbox.NewRelay(outbox.RelayConfig{Outbox: box, DB: sqltx.Postgres(pool), Publisher: p})
//	err = relay.Run(ctx)
//
// # Guarantees
//
// An event is published at least once if its transaction commits, and never if it rolls
// back. A relay that crashes after the broker's confirmation, but before it records the
// result, leaves the event to be published again. Every copy has the same ID, so a
// consumer can deduplicate it with package inbox or a Warifu server.
//
// Events with the same key are first published in the order in which their transactions
// committed. Duplicates can arrive out of order. [KeyGoesOn] and [Outbox.Skip] take a
// parked event out of that order (see "Retries and parking"). Events without a key are
// unordered.
//
// # Ordering and late commits
//
// An outbox that reads by sequence number can miss events: a reader that has seen number
// 8 never goes back for a 7 that commits later. This package prevents that in two ways.
// Write locks the row that holds the key's last position until the transaction finishes,
// so the positions of a key follow commit order. A relay also selects events by their
// state instead of keeping a cursor.
//
// As a result, transactions with the same key block each other from Write until they
// finish. Call Write late in the transaction, and use as the key something that the
// transaction locks anyway. Two transactions that write several keys in separate calls
// can deadlock. The database then aborts one of them. Retry it as you would after a
// serialization failure.
//
// # Relays
//
// Keys are hashed into 64 slots. For each batch, a relay leases up to 8 slots that have
// waiting events, publishes the events, records the results and releases the slots. It
// cannot record results after its lease has expired. Messages with the same key go to the
// publisher in separate calls, each after the previous one has succeeded, so a publisher
// cannot reorder them.
//
// The table whose name ends in "_leases" has a row for each slot. A relay recreates missing rows,
// for example after a schema-only restore or a TRUNCATE. That needs the INSERT privilege on the
// table.
//
// All times come from the database's clock. If that clock is set back, retries and the
// expiry of a crashed relay's lease are delayed by the same amount. Nothing else is
// affected.
//
// # Headers
//
// The publishers of the broker adapters add these headers to Event.Headers:
//
//   - warifu-event-id is Event.ID.
//   - warifu-event-time is Event.Time in RFC 3339 format.
//   - warifu-order-key is Event.Key, percent-encoded if it has control characters or surrounding
//     spaces.
//
// SQS allows ten attributes. If the event ID, the content type and your headers use nine, the time
// and the key share the attribute warifu-attributes, which the adapters unpack. If they use exactly
// ten, the publisher omits the time and the key. With more, it packs them all.
//
// # Retries and parking
//
// A relay retries a failed message with exponential backoff, and later events with the
// same key wait for it. The relay parks the event after RelayConfig.AttemptsMax failures,
// or at once if the publisher returns [ErrPoison]. A parked event is not published until
// you call [Outbox.Requeue], and [Outbox.Skip] discards it. Later events with the same key
// keep waiting, unless you select [KeyGoesOn]. [ErrUnavailable] does not count as an
// attempt, so a broker outage parks nothing.
//
// A relay backs off from each unavailable topic separately, for up to 30 s at a time, and continues
// with the others. A topic that does not respond holds up one batch for RelayConfig.PublishTimeout
// at each try. If 64 topics are unavailable at once, the whole relay backs off. [ErrForbidden]
// parks an event only while the broker accepts other events.
//
// A relay warns every 30 s while the oldest waiting event is more than 30 s old. The warning names
// the parked event that blocks it, if there is one.
//
// A relay skips all the events that wait behind a failed or parked event in one step. That needs
// the index whose name ends in "_heads". If the index is missing, the relay scans those events,
// and logs the statement that creates the index. On a busy PostgreSQL table, run that statement
// instead of the whole schema, because it does not block writers. A running relay finds the index
// within 30 s.
//
// # Databases
//
// The package supports PostgreSQL 15 or later and SQLite 3.42 or later. The PostgreSQL
// statements are checked with CockroachDB's SQL parser, but they have not been run on
// CockroachDB. Generated event IDs start with a timestamp. For high write rates on
// CockroachDB, supply random IDs, which spread the writes across ranges.
//
// The "cockroach" dialect of [DDL] declares the indexes inside CREATE TABLE, so it adds none to
// an existing table.
//
// A relay reads at READ COMMITTED regardless of the pool's default, so that it does not
// wait for open business transactions on CockroachDB. Leave the cluster setting
// sql.txn.read_committed_isolation.enabled on. If you wrap the pool in a type that hides its
// transaction methods, the relay cannot choose the isolation level. In that case, set
// default_transaction_isolation on the pool's connections.
//
// If PostgreSQL has synchronous_standby_names set, a relay publishes a batch only
// after the standby has it, unless the relay's own synchronous_commit is off or
// local. Grant pg_read_all_stats to the relay's role, so that it can see how far each standby
// has got. Otherwise it sees only how many are connected, and may publish a batch that a
// stalled standby lacks if another session cancels the relay's wait for that standby.
package outbox

// Package outbox makes the event of a business change certain: it is written in
// the transaction that makes the change, and a relay publishes it afterwards.
//
//	box, err := outbox.New(outbox.Config{})
//	...
//	// in the business transaction
//	_, err = box.Write(ctx, sqltx.Postgres(tx), outbox.Event{Key: "order-42", Topic: "orders", Body: body})
//	...
//	// somewhere, any number of times
//	relay, err := outbox.NewRelay(outbox.RelayConfig{Outbox: box, DB: sqltx.Postgres(pool), Publisher: p})
//	err = relay.Run(ctx)
//
// # What is promised
//
// An event is published at least once when its transaction commits, and never
// otherwise. Every repetition has the same ID, so that a consumer with an inbox,
// or one that asks Warifu, acts once. The first publications of one key are in
// the order of the transactions that wrote it; repetitions may come between. With
// [KeyGoesOn], or [Outbox.Skip], a parked event is out of that order. Events
// without a key have no order.
//
// What cannot be promised: that a message is published once. A relay that dies
// between the broker's reply and its own note publishes again.
//
// # Order, and events that commit late
//
// An outbox that hands out positions first and commits later has a gap: a
// reader that has seen position 8 never looks for a 7 that commits afterwards.
// Two things rule that out here. The row of a key's last position stays locked
// until the writer's transaction ends, so transactions of one key get their
// positions in the order in which they commit. And a relay does not remember a
// position: it asks which events wait.
//
// The cost is that transactions with the same key wait for each other from
// Write until they end: write late in the transaction, and choose as key what
// the transaction changes anyway. Two transactions that write several keys in
// several calls can block each other in a circle; the database ends one of them,
// which is repeated like any other serialization failure.
//
// # Relays
//
// Keys fall into 64 slots. For each batch a relay leases up to 8 slots that have
// work, publishes, notes what became of each event and gives the slots back. The
// note is refused when the lease has lapsed. Within a batch a publisher gets the
// messages of one key in separate calls, the next after the one before
// succeeded: no publisher can confuse the order. All times are the database's; when
// its clock is put back, what is waited for (the lease of a dead relay, another
// attempt) takes as much longer, and nothing else does.
//
// A message that is refused is tried again, later every time; meanwhile the
// later events of its key wait. When its attempts are used up, or the publisher
// says [ErrPoison], it is parked until [Outbox.Requeue] or [Outbox.Skip]. Behind a
// parked event a key waits, or with [KeyGoesOn] goes on. [ErrUnavailable] is not an
// attempt: while the broker is away nothing is parked.
//
// Waiting events behind one that is parked, or not yet due, are passed over one
// by one at every poll: unpark a key before it has hundreds of thousands.
//
// # Databases
//
// PostgreSQL 15 and later, and SQLite 3.42 and later. The statements of
// PostgreSQL are held to CockroachDB's grammar by its own parser, and have not been
// run there. IDs that are made here begin with the time: where CockroachDB has to
// take many events a second, give them random ones, which spread over its ranges.
//
// A relay reads at READ COMMITTED whatever the pool's default is, so that it does not
// wait for open business transactions on CockroachDB. Leave the cluster setting
// sql.txn.read_committed_isolation.enabled on. A wrapper that hides the pool's own
// methods needs default_transaction_isolation set on its connections instead.
//
// Where PostgreSQL has synchronous_standby_names set, a relay publishes a batch only
// after the standby has it, unless the relay's own synchronous_commit is off or
// local. Grant its role pg_read_all_stats. Otherwise it sees only how many standbys
// are connected, and misses a stalled one if another session cancels its wait.
package outbox

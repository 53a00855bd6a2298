package inbox_test

import (
	"context"
	"database/sql"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This example applies an event in a transaction that the caller manages.
func ExampleInbox_Apply() {
	var (
		ctx   context.Context
		db    *sql.DB // on PostgreSQL
		in    *inbox.Inbox
		event warifu.Event
	)
	deliver := func() (bool, error) {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return false, err
		}
		defer func() { _ = tx.Rollback() }()
		result, err := in.Apply(ctx, sqltx.PostgresSQL(tx), event, func(ctx context.Context) (warifu.Completion, error) {
			_, err := tx.ExecContext(ctx, "UPDATE stock SET quantity = quantity - 3")
			return warifu.Completion{}, err
		})
		if err != nil {
			return false, err // the deferred call rolls back, and the broker redelivers
		}
		return result.Accepted, tx.Commit() // acknowledge only on true with a nil error
	}
	_ = deliver
}

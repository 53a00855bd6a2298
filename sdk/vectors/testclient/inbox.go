package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// runInbox records the event in the inbox table of the command's database.
func runInbox(ctx context.Context, c *command, e warifu.Event) response {
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if err != nil {
		return encodeError(err)
	}
	conn, err := pgx.Connect(ctx, c.Database)
	if err != nil {
		return encodeError(err)
	}
	defer func() { _ = conn.Close(ctx) }() // the transaction has ended
	result, err := inbox.Run(ctx, in, sqltx.PostgresDB(conn), e, func(context.Context, pgx.Tx) (warifu.Completion, error) {
		return c.completion(), nil
	})
	if err != nil && !errors.Is(err, warifu.ErrRejected) {
		return encodeError(err)
	}
	return response{"ran": result.Applied, "accepted": result.Accepted, "stored": encodeStored(&result.Stored)}
}

//go:build whitebox

package consumer

import (
	"context"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// These names are for the tests in sdk/gotests.
var (
	ClaimMarker = claimMarker
	IsRefused   = isRefused
)

// WriteCrashRecord stores a crash record as the loop does.
func WriteCrashRecord(ctx context.Context, client *warifu.Client, e warifu.Event, body []byte) error {
	_, err := (&serviceHandler{client: client}).record(ctx, e, body)
	return err
}

// AddAttempt changes the count of attempts that the loop keeps in an inbox.
func AddAttempt[T any](ctx context.Context, in *inbox.Inbox, db sqltx.DB[T], consumer, id string, delta int) (int, error) {
	return attempts.Add(ctx, in, db, consumer, id, delta)
}

//go:build whitebox

package consumer

import (
	"context"
	"errors"
	"math"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This file is for the tests in sdk/gotests.

type (
	// Gate is the argument of a side row's Begin.
	Gate = progress.Claim
	// Failure is the argument of its Save.
	Failure = progress.Failure
)

// SideRow returns an event's progress in an inbox.
func SideRow[T any](in *inbox.Inbox, db sqltx.DB[T], consumer, id string) attempts.Rows[T] {
	return attempts.Rows[T]{Inbox: in, DB: db, Events: []leases.Key{{Consumer: consumer, EventID: id}}}
}

var errNoCrash = errors.New("no attempt has begun")

// CrashInService takes a grant as the loop does, and leaves its lease to expire without a report. A replay sets restart.
func CrashInService(ctx context.Context, c *warifu.Client, e warifu.Event, restart bool, opts ...warifu.ClaimOption) error {
	crash := func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, errCrashed }
	if _, err := clientHooks.DoGated(c, ctx, &e, crash, opts, &Gate{CrashesMax: math.MaxUint32, Restart: restart}); !errors.Is(err, errCrashed) {
		return errors.Join(errNoCrash, err)
	}
	return nil
}

// CrashInInbox leaves the side row as an attempt that has killed its worker does.
func CrashInInbox[T any](ctx context.Context, in *inbox.Inbox, db sqltx.DB[T], consumer, id string, restart bool) error {
	gate := &Gate{CrashesMax: math.MaxUint32, Restart: restart}
	if err := SideRow(in, db, consumer, id).Begin(ctx, gate); err != nil || gate.Deferred {
		return errors.Join(errNoCrash, err)
	}
	return nil
}

//go:build whitebox

package consumer

import (
	"context"
	"errors"
	"math"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// This file is for the tests in sdk/gotests.

type (
	// SideRow is an event's progress in an inbox.
	SideRow[T any] = attempts.Row[T]
	// Gate is the argument of SideRow.Begin.
	Gate = progress.Claim
	// Failure is the argument of SideRow.Save.
	Failure = progress.Failure
)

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
	if err := (SideRow[T]{Inbox: in, DB: db, Consumer: consumer, EventID: id}).Begin(ctx, gate); err != nil || gate.Deferred {
		return errors.Join(errNoCrash, err)
	}
	return nil
}

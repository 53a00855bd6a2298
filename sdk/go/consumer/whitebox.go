//go:build whitebox

package consumer

import (
	"context"
	"math"

	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// CrashInInbox leaves the side row as an attempt that has killed its worker does. It is for the tests in sdk/gotests.
func CrashInInbox[T any](ctx context.Context, in *inbox.Inbox, db sqltx.DB[T], consumer, id string) error {
	return attempts.Row[T]{Inbox: in, DB: db, Consumer: consumer, EventID: id}.Begin(ctx, &progress.Claim{CrashesMax: math.MaxUint32})
}

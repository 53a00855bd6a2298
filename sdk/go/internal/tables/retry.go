package tables

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	retryDelayBase = 4 * time.Millisecond
	retryDelayMax  = 500 * time.Millisecond
)

// AwaitRetry sleeps before a transaction is retried. The delay grows exponentially with the number
// of failures so far, and has full jitter. It returns an error if ctx is done first.
func AwaitRetry(ctx context.Context, failures int) error {
	return backoff.Sleep(ctx, backoff.Jitter(0, backoff.Exponential(retryDelayBase, retryDelayMax, failures), rand.Float64()))
}

package tables

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

const (
	retryDelayBase = 4 * time.Millisecond
	retryDelayMax  = 500 * time.Millisecond
)

// AwaitRetry sleeps after the given number of failed transactions, with exponential backoff
// and full jitter. It returns an error if ctx is done first.
func AwaitRetry(ctx context.Context, failures int) error {
	return backoff.Sleep(ctx, backoff.Jitter(0, backoff.Exponential(retryDelayBase, retryDelayMax, failures), rand.Float64()))
}

package main

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/loadtest/peers"
	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	refusedTriesMax = 20
	refusedPause    = 50 * time.Millisecond
)

// retryRefused turns a refused claim into latency. A stalled server may shed any tenant's calls.
func retryRefused(do peers.Do) peers.Do {
	return func(ctx context.Context, consumer, id string, digest []byte, handle peers.Handler) error {
		for try := 1; ; try++ {
			err := do(ctx, consumer, id, digest, handle)
			if try == refusedTriesMax || !errors.Is(err, warifu.ErrQuotaExceeded) && !errors.Is(err, warifu.ErrOverloaded) {
				return err
			}
			time.Sleep(refusedPause)
		}
	}
}

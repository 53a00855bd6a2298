package main

import (
	"context"
	"errors"
	"regexp"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	refusedTriesMax = 20
	refusedPause    = 50 * time.Millisecond
	shedTriesMax    = 3
)

// repeatedRounds is a key of Sample.Extra.
const repeatedRounds = "repeated_rounds"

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

// shedCode finds a refusal in a child process's output.
var shedCode = regexp.MustCompile(`\b(QUOTA_EXCEEDED|OVERLOADED)\b`)

// repeatShedRounds is for an earlier release, whose own clients exit at the first refusal. Dropping
// such a round can only favour that release.
func repeatShedRounds(side ratio.Side) ratio.Side {
	return ratio.Side{Name: side.Name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
		for try := 1; ; try++ {
			s, err := side.Measure(ctx, round)
			if err == nil {
				s.Extra[repeatedRounds] = float64(try - 1)
				return s, nil
			}
			if try == shedTriesMax || !shedCode.MatchString(err.Error()) {
				return s, err
			}
		}
	}}
}

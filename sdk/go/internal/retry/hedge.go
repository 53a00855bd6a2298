package retry

import (
	"context"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/transport"
)

// Hedge runs a read request. If there is no response within the delay, it sends the request a
// second time, provided that the budget allows. The first success wins and cancels
// the other request. Both run in background.
func Hedge[R any](ctx context.Context, budget *Budget, background *sync.WaitGroup, delay time.Duration, read func(context.Context) (R, error)) (R, error) {
	if delay <= 0 {
		return read(ctx)
	}
	type result struct {
		reply R
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, 2)
	send := func() {
		background.Go(func() {
			reply, err := read(ctx)
			results <- result{reply, err}
		})
	}
	send()
	inFlight := 1
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case r := <-results:
			inFlight--
			if r.err == nil || inFlight == 0 {
				return r.reply, r.err
			}
		case <-timer.C:
			if budget.Spend(transport.OpLookup, "") {
				inFlight++
				send()
			}
		}
	}
}

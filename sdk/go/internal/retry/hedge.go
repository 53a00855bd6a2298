package retry

import (
	"context"
	"sync"
	"time"
)

// hedgesMax bounds the extra requests of one try.
const hedgesMax = 16

// Hedging says when a request that is safe to repeat is sent again while it is still in flight.
type Hedging struct {
	// Delay is the wait before each hedge. Zero turns hedging off.
	Delay time.Duration
	// Allow reports whether to send the nth hedge, counting from 1.
	Allow      func(n int) bool
	Background *sync.WaitGroup // runs the requests
}

// Hedge sends a request, for which n is 0, and its hedges. The first success wins and cancels the
// others. It fails once all that were sent have failed.
func Hedge[R any](ctx context.Context, h Hedging, request func(ctx context.Context, n int) (R, error)) (R, error) {
	if h.Delay <= 0 {
		return request(ctx, 0)
	}
	type result struct {
		reply R
		err   error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, 1+hedgesMax)
	send := func(n int) {
		h.Background.Go(func() {
			reply, err := request(ctx, n)
			results <- result{reply, err}
		})
	}
	send(0)
	timer := time.NewTimer(h.Delay)
	defer timer.Stop()
	for sent, finished := 1, 0; ; {
		select {
		case r := <-results:
			finished++
			if r.err == nil || finished == sent {
				return r.reply, r.err
			}
		case <-timer.C:
			if sent <= hedgesMax && h.Allow(sent) {
				send(sent)
				timer.Reset(h.Delay)
				sent++
			}
		}
	}
}

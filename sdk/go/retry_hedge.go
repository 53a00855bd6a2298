package warifu

import (
	"context"
	"time"
)

// hedge runs a read request. If there is no response within the delay, it sends the request a
// second time, provided that the client's retry budget allows. The first success wins and cancels
// the other request. Client.Close waits for both.
func hedge[R any](ctx context.Context, c *Client, delay time.Duration, read func(context.Context) (R, error)) (R, error) {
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
		c.background.Go(func() {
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
			if inFlight--; r.err == nil || inFlight == 0 {
				return r.reply, r.err
			}
		case <-timer.C:
			if c.budget.spend(&Error{Op: opLookup}) {
				inFlight++
				send()
			}
		}
	}
}

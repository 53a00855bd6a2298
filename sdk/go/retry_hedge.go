package warifu

import (
	"context"
	"time"
)

// hedge makes a read, and makes it once more when it has not been answered after
// delay and the budget of resends pays for it. The first answer counts; the other
// request is ended, and waited for when the client is closed.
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
	answers := make(chan result, 2)
	send := func() {
		c.background.Go(func() {
			reply, err := read(ctx)
			answers <- result{reply, err}
		})
	}
	send()
	out := 1
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case a := <-answers:
			if out--; a.err == nil || out == 0 {
				return a.reply, a.err
			}
		case <-timer.C:
			if c.budget.spend(&Error{Op: opLookup}) {
				out++
				send()
			}
		}
	}
}

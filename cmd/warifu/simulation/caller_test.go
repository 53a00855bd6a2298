package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"
	"uuid"

	warifu "github.com/warifu/warifu/sdk/go"
)

// This file simulates applications that call the SDK directly, without the consumer loop or middleware.

const (
	callerTries   = 3
	retryDelayMax = 2 * time.Second
	renewInterval = 5 * time.Second
)

// callStyle is how application code uses the client for an event.
type callStyle struct {
	usesClaim bool // Claim, Extend, Complete and Release instead of Do
	ownID     bool // the caller supplies the attempt ID
}

func (s callStyle) String() string {
	name := "Do"
	if s.usesClaim {
		name = "Claim"
	}
	if s.ownID {
		name += " with the caller's attempt ID"
	}
	return name
}

// caller is application code that calls the client directly for one request, with its own retries.
type caller struct {
	*process
	client  *warifu.Client
	event   *event
	attempt string // used if the style is ownID
	started bool   // the latest try started the handler
}

func (p *process) serveCallers(client *warifu.Client, _ *slog.Logger) error {
	return p.serveHTTP(p.serving, p.listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := p.sim.ledger.event(r.Header.Get("Idempotency-Key"))
		c := &caller{process: p, client: client, event: e, attempt: uuid.New().String()}
		result := c.run()
		if !result.Accepted {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write(result.Body)
	}))
}

// run tries a few times. The client does not abandon an attempt ID that the caller supplied, so such a
// caller goes on until its claim is answered or the client closes.
func (c *caller) run() warifu.Result {
	unanswered := false
	for try := 1; ; try++ {
		result, err := c.try()
		if c.observes && !c.started {
			c.sim.check(fmt.Errorf("%s observes, but did not run %s: %w", c.id, c.event.name, err))
		}
		if result.Accepted || errors.Is(err, warifu.ErrClosed) {
			return result
		}
		c.sim.ledger.note(c.event, "%s on %s fails: %.120v", c.event.style, c.id, err)
		switch {
		case c.started && !result.Applied, errors.Is(err, warifu.ErrAttemptEnded):
			c.attempt = uuid.New().String()
			unanswered = false
		case c.started, errors.Is(err, warifu.ErrInProgress), errors.Is(err, warifu.ErrInDoubt):
			unanswered = false
		case errors.Is(err, warifu.ErrOutcomeUnknown):
			unanswered = c.event.style.ownID
		}
		if try >= callerTries && !unanswered || !c.backOff() {
			return result
		}
	}
}

// backOff returns false if the process has exited.
func (c *caller) backOff() bool {
	return sleep(c.life, c.event.between(100*time.Millisecond, retryDelayMax))
}

// try limits the time for the claim, but not for the handler. A short limit leaves the claim's
// outcome unknown without any fault.
func (c *caller) try() (warifu.Result, error) {
	ctx, cancel := context.WithCancel(c.life)
	defer cancel()
	limit := time.AfterFunc(pick(c.event.random, c.event.between(time.Millisecond, 5*time.Second), time.Minute), cancel)
	defer limit.Stop()
	opts := []warifu.ClaimOption{warifu.WithWait(c.service.wait)}
	if len(c.event.steps) > 0 {
		opts = append(opts, c.stepLookups()...)
	}
	if c.event.style.ownID {
		opts = append(opts, warifu.WithAttemptID(c.attempt))
	}
	do := c.client.Do
	if c.event.style.usesClaim {
		do = c.claimAndRun
	}
	c.started = false
	return do(ctx, warifu.Event{Consumer: c.consumer, ID: c.event.name}, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		limit.Stop()
		c.started = true
		acted, err := c.handle(ctx, c.event, g.Fence, g.AttemptID)
		if !acted {
			err = warifu.Retryable(err)
		}
		if c.event.large {
			return warifu.Completion{Body: largeResponse}, err
		}
		return warifu.Completion{Body: []byte(c.event.name)}, err
	}, opts...)
}

// claimAndRun is Do, written with the individual steps.
func (c *caller) claimAndRun(ctx context.Context, e warifu.Event, handler warifu.Handler, opts ...warifu.ClaimOption) (warifu.Result, error) {
	claimed, err := c.client.Claim(ctx, e, opts...)
	if err != nil {
		return warifu.Result{}, err
	}
	if claimed.Decision != warifu.Granted && claimed.Decision != warifu.Unprotected {
		return warifu.Result{Stored: claimed.Stored, Accepted: claimed.Accepted}, claimed.Err()
	}
	done, err := c.runRenewing(claimed.Grant, handler)
	switch {
	case warifu.IsRetryable(err):
		return warifu.Result{}, errors.Join(err, c.resend(func() error { return c.client.Release(c.life, claimed.Grant) }))
	case err != nil: // the outcome is unknown, so the lease is left to expire
		return warifu.Result{}, err
	}
	err = c.resend(func() error { return c.client.Complete(c.life, claimed.Grant, done) })
	if errors.Is(err, warifu.ErrStale) { // nothing holds the completion now, so the attempt is over
		return warifu.Result{}, err
	}
	return warifu.Result{Stored: warifu.Stored{Body: done.Body}, Applied: true, Accepted: err == nil}, err
}

// resend repeats a call until it has a final answer or the process exits.
func (c *caller) resend(call func() error) error {
	for {
		err := call()
		final := err == nil || errors.Is(err, warifu.ErrStale) || errors.Is(err, warifu.ErrClosed)
		if final || !c.backOff() {
			return err
		}
	}
}

// runRenewing extends the lease while the handler runs, and cancels the handler if it loses the lease.
func (c *caller) runRenewing(g warifu.Grant, handler warifu.Handler) (warifu.Completion, error) {
	ctx, cancel := context.WithCancelCause(c.life)
	defer cancel(nil)
	c.sim.tasks.Go(func() { c.renew(ctx, g, func() { cancel(warifu.ErrLeaseLost) }) })
	return handler(ctx, g)
}

func (c *caller) renew(ctx context.Context, g warifu.Grant, lose func()) {
	left := func() time.Duration {
		if g.Unprotected {
			return never
		}
		return time.Until(g.LeaseUntil) - time.Second
	}
	expiry := time.AfterFunc(left(), lose)
	defer expiry.Stop()
	for sleep(ctx, min(renewInterval, left()/3)) {
		renewed, err := c.client.Extend(ctx, g, 0)
		switch {
		case err == nil:
			g = renewed
			expiry.Reset(left())
		case errors.Is(err, warifu.ErrStale):
			lose()
		default:
			sleep(ctx, 100*time.Millisecond)
		}
	}
}

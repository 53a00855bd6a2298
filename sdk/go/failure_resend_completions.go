package warifu

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/sdk/go/internal/leases"
)

// A completion is pending if its handler has finished but the server has not acknowledged it. The
// client keeps resending it, because the event could otherwise be granted again.

const (
	// resendInterval is the longest normal pause between resends; jitter shortens it by up to half.
	// It is short because another client can take an event over as soon as the server is back.
	resendInterval = time.Second
	// resendBatch bounds the completions that are resent together, once the server is back.
	resendBatch = 256
	// releaseBatch is smaller than resendBatch, because each release needs its own request.
	releaseBatch = 16
	// overloadRounds is the most rounds that a completion waits for its turn under ErrOverloaded. If a
	// database lock blocks it, the server delays other attempts for only one minute after each send.
	overloadRounds = 8
)

// resender delivers pending completions: in the background, before a redelivery of the event is
// claimed, and on Close. The server accepts a late completion until it grants the event again. The
// client has a second resender for failed releases, which it queues as empty completions.
type resender struct {
	pendingTable
	client *Client
	ctx    context.Context //nolint:containedctx // the background loop's context, canceled by close
	stop   context.CancelFunc
	loop   sync.WaitGroup

	releasing bool
}

func newResender(c *Client) *resender {
	r := &resender{client: c}
	r.mu.entries = map[leases.Key]*pendingCompletion{}
	r.ctx, r.stop = context.WithCancel(context.Background())
	return r
}

// conclusive reports whether resending a completion is pointless after this result.
// An authorization error is not conclusive: an operator can correct it.
func conclusive(err *Error) bool {
	return err == nil || errors.Is(err.kind, ErrStale) || errors.Is(err.kind, ErrResultConflict) || errors.Is(err.kind, ErrInvalid)
}

// enqueue hands a completion to the background loop.
func (r *resender) enqueue(p *pendingCompletion) {
	ok, start := r.retain(&p.grant, p.done)
	if !ok {
		r.drop(p, "too many are pending")
	}
	if start {
		r.loop.Go(func() {
			if backoff.Sleep(r.ctx, resendInterval/2) == nil {
				_ = r.resend(r.ctx, false) // resender.close reports any undelivered completions
			}
		})
	}
}

func (r *resender) drop(p *pendingCompletion, cause string) {
	r.remove(p)
	if r.releasing {
		r.client.log.Warn("warifu: a release was not recorded", "consumer", p.grant.Consumer, "fence", p.grant.Fence, "error", cause)
		return
	}
	r.client.log.Error("warifu: a completion was not recorded; its event may run twice",
		"consumer", p.grant.Consumer, "fence", p.grant.Fence, "error", cause)
}

// deliver sends a completion. It returns an error if the completion is still pending.
func (r *resender) deliver(ctx context.Context, p *pendingCompletion) *Error {
	if p.retained() && !time.Now().Before(p.expires) {
		r.drop(p, "it was pending for too long")
		return nil
	}
	switch err := r.send(ctx, p); {
	case err == nil:
		r.remove(p)
	case conclusive(err):
		r.drop(p, err.Error())
	default:
		return err
	}
	return nil
}

func (r *resender) send(ctx context.Context, p *pendingCompletion) *Error {
	if r.releasing {
		return r.client.release(ctx, &p.grant)
	}
	_, err := r.client.complete(ctx, &p.grant, &p.done)
	return err
}

// resend delivers the queued completions until none is left or ctx is done. During an outage or
// overload, it sends small rounds until the server recovers. While the client is closing, it gives
// up on errors that need an operator, such as a revoked API key.
func (r *resender) resend(ctx context.Context, closing bool) *Error {
	n, batch := resendBatch, resendBatch
	if r.releasing {
		n, batch = 1, releaseBatch
	}
	for {
		entries := r.next(n)
		if len(entries) == 0 {
			return nil
		}
		n = batch
		err := r.round(ctx, entries)
		if err == nil {
			continue
		}
		switch overloaded := errors.Is(err.kind, ErrOverloaded); {
		case overloaded && !r.releasing:
			n = 1 + r.retainedCount()/overloadRounds
		case overloaded || isOutage(err):
			n = 1
		}
		if closing && !err.indeterminate() || backoff.Sleep(ctx, resendDelay(err)) != nil {
			return err
		}
	}
}

func resendDelay(err *Error) time.Duration {
	wait := min(max(err.RetryAfter, resendInterval/2), completeBackoffMax)
	if !err.indeterminate() {
		wait = completeBackoffMax
	}
	return wait + rand.N(resendInterval/2)
}

// round delivers completions concurrently, so that they share requests. It returns
// an error if all are still pending.
func (r *resender) round(ctx context.Context, entries []*pendingCompletion) *Error {
	errs := make([]*Error, len(entries))
	var wg sync.WaitGroup
	for i, p := range entries {
		wg.Go(func() { errs[i] = r.deliver(ctx, p) })
	}
	wg.Wait()
	if slices.Contains(errs, nil) {
		return nil
	}
	return errs[0]
}

// close makes a last, time-limited effort to resend, and returns an error that lists the
// completions still pending.
func (r *resender) close(timeout time.Duration) error {
	r.stop()
	r.loop.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cause := r.resend(ctx, true)
	if cause == nil {
		return nil
	}
	err := &UnrecordedError{cause: cause}
	for _, p := range r.next(math.MaxInt) {
		err.Grants = append(err.Grants, p.grant)
		r.remove(p)
	}
	return err
}

// UnrecordedError is returned by Close when the server has not acknowledged the
// completions of handlers that finished. Their events may run again.
type UnrecordedError struct {
	// Grants identify the events. Another client can still complete them.
	Grants []Grant

	cause error
}

// Error reports the number of completions and the last failure.
func (e *UnrecordedError) Error() string {
	return fmt.Sprintf("warifu: close: %d completions are not recorded; their events may run again: %v", len(e.Grants), e.cause)
}

// Unwrap returns the last failure.
func (e *UnrecordedError) Unwrap() error { return e.cause }

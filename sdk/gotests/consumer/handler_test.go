package consumer_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The outer handler passes on the error of an inner Do. It counts as an ordinary failure, so the
// message is dead-lettered after three attempts.
func TestInnerUnavailableOrPermanentErrorIsAnOrdinaryFailure(t *testing.T) {
	passOn := func(err error) error { return err }
	for name, c := range map[string]struct{ inner, outer func(error) error }{
		"unavailable":                      {consumer.Unavailable, passOn},
		"permanent":                        {consumer.Permanent, passOn},
		"unavailable, marked as no effect": {consumer.Unavailable, warifu.Retryable},
		"permanent, marked as no effect":   {consumer.Permanent, warifu.Retryable},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.MaxAttempts = 3
				r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
					_, err := r.client.Do(ctx, warifu.Event{Consumer: "inner", ID: "x"}, func(context.Context, warifu.Grant) (warifu.Completion, error) {
						return warifu.Completion{}, c.inner(errHandler)
					})
					return c.outer(err)
				}
				r.send("a")
				r.start()
				elapse(5 * time.Minute)
				if s := r.consumer.Stats(); s.Failures != 3 || s.DeadLettered != 1 {
					r.Errorf("stats = %+v, want 3 failures and 1 dead letter", s)
				}
			})
		})
	}
}

type outOfStockError struct{}

func (outOfStockError) Error() string { return "out of stock" }

// The handler returns long after its timeout, when the loop has abandoned it. Its lease has expired, so
// under Hold the event is in doubt: it gets no new grant until its outcome is known.
func TestOutcomeOfAnAbandonedHandlerEndsTheDoubt(t *testing.T) {
	for name, c := range map[string]struct {
		err     error // the result of the first run
		outage  bool  // the store is down when that run returns
		outcome warifu.Outcome
		runs    int32
	}{
		"rejection":            {warifu.Reject(warifu.Completion{}), false, warifu.Rejected, 1},
		"typed rejection":      {outOfStockError{}, false, warifu.Rejected, 1},
		"success in an outage": {nil, true, warifu.Succeeded, 1},
		"no effect":            {warifu.Retryable(errHandler), false, warifu.Succeeded, 2},
		"no effect, outage":    {warifu.Retryable(errHandler), true, warifu.Succeeded, 2},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var runs atomic.Int32
				r.server.Consumer("orders", warifutest.Policy{Hold: true})
				r.cfg.HandlerTimeout = time.Second
				r.cfg.Handler = consumer.Service(r.client, r.handle, warifu.WithRejections(warifu.Rejection[outOfStockError]("out-of-stock")))
				r.beforeEffect = func(context.Context, *consumer.Message) error {
					if runs.Add(1) > 1 {
						return nil
					}
					if time.Sleep(50 * time.Second); c.outage {
						time.AfterFunc(time.Minute, r.server.StoreOutage().End)
					}
					return c.err
				}
				r.send("a")
				r.start()
				elapse(4 * time.Minute)
				if got := r.server.Lookup("orders", "a"); got.State != warifu.StateCompleted || got.Stored.Outcome != c.outcome || runs.Load() != c.runs {
					r.Errorf("%d runs, record %+v; want %d runs and completion as %s", runs.Load(), got, c.runs, c.outcome)
				}
			})
		})
	}
}

// HoldMax limits how long one attempt can keep renewing its lease.
func TestCancellationAtHoldMaxIsAFailure(t *testing.T) {
	for name, holdMax := range map[string]time.Duration{"one lease": 30 * time.Second, "several leases": 100 * time.Second} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{LeaseMax: 30 * time.Second, HoldMax: holdMax})
				r.cfg.RetryPeriod, r.cfg.MaxAttempts = time.Minute, 3
				r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
					if <-ctx.Done(); !errors.Is(context.Cause(ctx), warifu.ErrLeaseLost) && r.Context().Err() == nil {
						r.Errorf("context cause = %v, want ErrLeaseLost", context.Cause(ctx))
					}
					return warifu.Retryable(ctx.Err())
				}
				r.send("a")
				r.start()
				elapse(4 * holdMax)
				if s := r.consumer.Stats(); s.Failures != 3 || s.DeadLettered != 1 {
					r.Errorf("stats = %+v, want 3 failures and 1 dead letter", s)
				}
			})
		})
	}
}

// A recovery lookup finds out whether an event in doubt had its effect. This one hangs until its
// timeout, and is repeated after a minute.
func TestFailedLookupIsLoggedWithItsEvent(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.useRecoveryLookup()
		r.simulateCrashes(1, "hangs")
		r.send("hangs")
		r.start()
		elapse(100 * time.Second)
		if got := r.countLogLines("WARN", "lookup failed", "event_id=hangs", "timed out"); got != 2 {
			r.Errorf("%d warnings, want one for each of two lookups: %q", got, r.logLines)
		}
	})
}

// The resent report of the timeout must not displace the release that ends the doubt.
func TestLateReleaseOfAnAbandonedHandlerOutlastsAnOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.cfg.HandlerTimeout = time.Second
		var runs atomic.Int32
		r.beforeEffect = func(context.Context, *consumer.Message) error {
			if runs.Add(1) > 1 {
				return nil
			}
			time.AfterFunc(3*time.Minute, r.server.StoreOutage().End)
			time.Sleep(20 * time.Second)
			return warifu.Retryable(errHandler)
		}
		r.send("a")
		r.runFor(10 * time.Minute)
		r.wantEffects("a")
	})
}

package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
)

// wrapper is a user's handler around another.
type wrapper struct {
	consumer.Handler
	handle func(context.Context, warifu.Event, *consumer.Message) consumer.Attempt
}

func (w wrapper) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	return w.handle(ctx, e, m)
}

// A lease of "a" expired, and a later attempt was released. The handler must still see LeaseLapsed,
// although the wrapper calls it after the wrapper itself has returned.
func TestCallThatOutlivesItsWrapperLearnsOfAnExpiredLease(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(1, "a")
		second, _ := r.client.Claim(r.Context(), warifu.Event{Consumer: "orders", ID: "a", Digests: []warifu.Digest{digest.Raw(nil)}})
		if err := r.client.Release(r.Context(), second.Grant); err != nil {
			r.Fatal(err)
		}
		inner := consumer.Service(r.client, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			if g.Takeover != warifu.LeaseLapsed {
				r.Errorf("takeover = %v, want LeaseLapsed", g.Takeover)
			}
			return r.handle(ctx, m, g)
		})
		calls := 0
		r.cfg.Handler = wrapper{inner, func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
			if calls++; calls > 1 {
				return inner.Handle(ctx, e, m)
			}
			time.AfterFunc(time.Millisecond, func() { inner.Handle(ctx, e, m) })
			return consumer.Attempt{Err: warifu.ErrInProgress}
		}}
		r.send("a")
		r.start()
		elapse(time.Second)
		r.wantEffects("a")
	})
}

// The wrapper also handles "a/mail", which gives the second effect.
func TestWrapperRunsTwoEventsOfAnInterruptedMessage(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		r.simulateCrashes(2, "a")
		r.cfg.Handler = twoEventHandler{r.cfg.Handler}
		r.sendRedelivered("a")
		r.runFor(time.Minute)
		r.wantEffects("a", "a")
	})
}

// Each wrapper must leave the failures reported: they are no crashes, and they end in a dead letter.
func TestFailuresUnderAWrapperAreReported(t *testing.T) {
	type handle = func(context.Context, warifu.Event, *consumer.Message) consumer.Attempt
	for name, wrap := range map[string]func(handle) handle{
		"calls twice": func(inner handle) handle {
			return func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
				if first := inner(ctx, e, m); !first.Failed {
					return first
				}
				return inner(ctx, e, m)
			}
		},
		"calls concurrently": func(inner handle) handle {
			return func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
				other := make(chan consumer.Attempt, 1)
				go func() { other <- inner(ctx, e, m) }()
				own := inner(ctx, e, m)
				if second := <-other; second.Failed {
					return second
				}
				return own
			}
		},
		"goes on to an event that succeeds": func(inner handle) handle {
			return func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
				first := inner(ctx, e, m)
				e.ID = "done"
				inner(ctx, e, m)
				return first
			}
		},
		"fails for two events": func(inner handle) handle {
			return func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
				second := e
				second.ID += "/mail"
				first := inner(ctx, e, m)
				if last := inner(ctx, second, m); last.Failed {
					return last
				}
				return first
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.send("done")
				r.runFor(time.Second)
				r.cfg.RetryPeriod, r.cfg.Handler = 5*time.Minute, wrapper{r.cfg.Handler, wrap(r.cfg.Handler.Handle)}
				runs := r.failureTimes(warifu.Retryable(errHandler))
				r.sendRedelivered("a")
				r.start()
				elapse(299 * time.Second)
				r.wantDeadLetterCount(0)
				elapse(time.Minute)
				r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
				if len(runs()) > 60 || r.countLogLines("runs alone") > 0 {
					r.Errorf("runs at %v, log %q; want at most 60 and no crash", runs(), r.logLines)
				}
			})
		})
	}
}

func TestErrorThatAWrapperDropsIsNoCrash(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
		inner := r.cfg.Handler
		r.cfg.Handler = wrapper{inner, func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
			if a := inner.Handle(ctx, e, m); !a.Failed {
				return a
			}
			return consumer.Attempt{Result: warifu.Result{Accepted: true}}
		}}
		r.failHandlerFor("", 5*time.Minute, errHandler)
		for range 6 {
			r.sendRedelivered("a")
			r.runFor(time.Minute)
		}
		r.wantEffects("a")
		if r.wantAllAckedWithDeadLetters(); r.countLogLines("runs alone") > 0 {
			r.Errorf("log = %q, want no crash", r.logLines)
		}
	})
}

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

// "a" has crashed two workers, so it runs alone, under a second claim called its crash marker. The
// wrapper also handles "a/receipt", which gives the second effect.
func TestWrapperRunsTwoEventsOfAnInterruptedMessage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.simulateCrashes(2, "a")
		inner := r.cfg.Handler
		r.cfg.Handler = wrapper{inner, func(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
			first := inner.Handle(ctx, e, m)
			if first.Result.Accepted {
				e.ID += "/receipt"
				inner.Handle(ctx, e, m)
			}
			return first
		}}
		r.send("a")
		r.start()
		elapse(time.Minute)
		r.wantEffects("a", "a")
		if got := r.server.Lookup("orders", crashMarkerOfA).State; got != warifu.StateReleased {
			r.Errorf("the crash marker is %v, want it released", got)
		}
	})
}

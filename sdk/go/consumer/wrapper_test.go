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

func TestCallThatOutlivesItsWrapperLearnsOfAnExpiredLease(t *testing.T) {
	run(t, func(r *rig) {
		r.crash(1, "a")
		second, _ := r.client.Claim(r.Context(), warifu.Event{Consumer: "orders", ID: "a", Digests: []warifu.Digest{digest.Raw(nil)}})
		if err := r.client.Release(r.Context(), second.Grant); err != nil {
			r.Fatal(err)
		}
		inner := consumer.Service(r.client, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			if g.Takeover != warifu.LeaseLapsed {
				r.Errorf("takeover = %v", g.Takeover)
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

func TestWrapperRunsTwoEventsOfAnInterruptedMessage(t *testing.T) {
	run(t, func(r *rig) {
		r.crash(2, "a")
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
		if got := r.server.Lookup("orders", markerOfA).State; got != warifu.StateReleased {
			r.Errorf("the marker is %v", got)
		}
	})
}

package consumer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// hanging makes the handler hang for IDs that start with "hung".
func (r *rig) hanging(cancellable bool) {
	r.before = func(ctx context.Context, m *consumer.Message) error {
		if !strings.HasPrefix(m.ID, "hung") {
			return nil
		}
		if !cancellable {
			ctx = r.Context()
		}
		<-ctx.Done()
		return warifu.Retryable(ctx.Err())
	}
}

func TestHandlerTimeoutIsAFailure(t *testing.T) {
	for name, cancellable := range map[string]bool{"cancellable": true, "abandoned": false} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.HandlerTimeout, r.cfg.MaxAttempts = time.Second, 2
				r.hanging(cancellable)
				for i, id := range numbered("e", 180) {
					if i%9 == 0 {
						r.send("hung" + id)
					}
					r.send(id)
				}
				r.start()
				elapse(10 * time.Second)
				r.wantEffects(numbered("e", 180)...)
				elapse(2 * time.Minute)
				r.wantDead(poisoned(20)...)
				if s := r.consumer.Stats(); (s.Abandoned == 0) != cancellable {
					r.Errorf("%+v", s)
				}
			})
		})
	}
}

func TestLateSuccessOfAnAbandonedHandlerIsStored(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.HandlerTimeout = time.Second
		r.before = func(ctx context.Context, _ *consumer.Message) error {
			if time.Sleep(20 * time.Second); !errors.Is(context.Cause(ctx), consumer.ErrHandlerTimeout) {
				r.Errorf("cause = %v", context.Cause(ctx))
			}
			return nil
		}
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		r.wantEffects("a")
		r.wantDead()
		if s := r.consumer.Stats(); s.Abandoned != 0 {
			r.Errorf("%+v", s)
		}
	})
}

func TestHungHandlerIsReportedAndShutdownIsBounded(t *testing.T) {
	run(t, func(r *rig) {
		r.hanging(false)
		r.send("hung")
		r.start()
		elapse(45 * time.Second)
		if age := r.consumer.Stats().OldestMessageAge; age < 44*time.Second || r.logged("WARN", "event_id=hung", "handler_running=true") != 1 {
			r.Errorf("age %s; log %q", age, r.lines)
		}
		began := time.Now()
		if err := errors.Join(r.stop(), r.client.Close()); err != nil || time.Since(began) > 29*time.Second {
			r.Errorf("stopped after %s: %v", time.Since(began), err)
		}
		r.wantBroker(1, 0, 1)
	})
}

func TestLogLinesNameTheEvent(t *testing.T) {
	for name, hide := range map[string]bool{"shown": false, "hidden": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.server.Consumer("orders", warifutest.Policy{Hold: true})
				r.cfg.HideEventIDs, r.cfg.MaxAttempts = hide, 5
				r.failing("", forever, warifu.Retryable(errHandler))
				r.claimElsewhere("secret-parked")
				elapse(time.Minute)
				r.sendKeyed("k", "secret-poison", "secret-parked")
				r.start()
				elapse(time.Minute)
				const lines = 4 + 1 + 1 // failures, dead letter, parking
				if r.logged("position=at-k") != lines || r.logged("secret") != map[bool]int{false: lines}[hide] {
					r.Errorf("log = %q", r.lines)
				}
			})
		})
	}
}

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

// makeHandlerHang makes the handler hang for IDs that start with "hung". If it is not cancellable,
// it ignores its context, and the loop has to abandon it.
func (r *loopTest) makeHandlerHang(cancellable bool) {
	r.beforeEffect = func(ctx context.Context, m *consumer.Message) error {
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
			runLoopTest(t, func(r *loopTest) {
				r.cfg.HandlerTimeout, r.cfg.MaxAttempts = time.Second, 2
				r.makeHandlerHang(cancellable)
				// One message in ten hangs: 20 beside the 180 healthy ones.
				for i, id := range numberedIDs("e", 180) {
					if i%9 == 0 {
						r.send("hung" + id)
					}
					r.send(id)
				}
				r.start()
				elapse(10 * time.Second)
				r.wantEffects(numberedIDs("e", 180)...)
				elapse(2 * time.Minute)
				r.wantAllAckedWithDeadLetters(handlerFailedReasons(20)...)
				if s := r.consumer.Stats(); (s.Abandoned == 0) != cancellable {
					r.Errorf("stats = %+v, want abandoned handlers only if they ignore cancellation", s)
				}
			})
		})
	}
}

func TestLateSuccessOfAnAbandonedHandlerIsStored(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.HandlerTimeout = time.Second
		r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
			if time.Sleep(20 * time.Second); !errors.Is(context.Cause(ctx), consumer.ErrHandlerTimeout) {
				r.Errorf("context cause = %v, want ErrHandlerTimeout", context.Cause(ctx))
			}
			return nil
		}
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		r.wantEffects("a")
		r.wantAllAckedWithDeadLetters()
		if s := r.consumer.Stats(); s.Abandoned != 0 {
			r.Errorf("stats = %+v, want no abandoned handler left", s)
		}
	})
}

func TestHungHandlerIsReportedAndShutdownIsBounded(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.makeHandlerHang(false)
		r.send("hung")
		r.start()
		elapse(45 * time.Second)
		if age := r.consumer.Stats().OldestMessageAge; age < 44*time.Second || r.countLogLines("WARN", "event_id=hung", "handler_running=true") != 1 {
			r.Errorf("oldest message age = %s, log %q; want at least 44s and one warning about the hung handler", age, r.logLines)
		}
		start := time.Now()
		if err := errors.Join(r.stop(), r.client.Close()); err != nil || time.Since(start) > 29*time.Second {
			r.Errorf("stopped after %s with %v, want a clean stop within 29s", time.Since(start), err)
		}
		r.wantDeliveredAckedReleased(1, 0, 1)
	})
}

func TestLogLinesNameTheEventUnlessIDsAreHidden(t *testing.T) {
	for name, hide := range map[string]bool{"shown": false, "hidden": true} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{Hold: true})
				r.cfg.HideEventIDs, r.cfg.MaxAttempts = hide, 5
				r.failHandlerFor("", forever, warifu.Retryable(errHandler))
				// An expired lease under Hold puts this event in doubt, so its message is parked in a retry queue.
				r.claimElsewhere("secret-parked")
				elapse(time.Minute)
				r.sendKeyed("k", "secret-poison", "secret-parked")
				r.start()
				elapse(time.Minute)
				const lines = 4 + 1 + 1 // failures, dead letter, parking
				if r.countLogLines("position=at-k") != lines || r.countLogLines("secret") != map[bool]int{false: lines}[hide] {
					r.Errorf("log = %q, want 6 lines with the position, and event IDs only if shown", r.logLines)
				}
			})
		})
	}
}

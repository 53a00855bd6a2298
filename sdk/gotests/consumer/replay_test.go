package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// Replay passes the dead letters to the handler again. It counts each as Replayed, Failed (dead-lettered
// again), Parked (moved to a retry queue) or Kept (put back unhandled).

func (r *loopTest) wantReplay(opts consumer.ReplayOptions, want consumer.ReplayResult) {
	r.Helper()
	if got, err := r.consumer.Replay(r.Context(), opts); got != want || err != nil {
		r.Fatalf("Replay(%+v) = %+v, %v; want %+v", opts, got, err, want)
	}
}

// All 31 dead letters fail again while the handler is down. Later replays select by reason and limit.
func TestReplayRunsTheSelectedDeadLettersAndKeepsTheRest(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay, r.cfg.MaxPause, r.cfg.MaxAttempts = true, -1, 5
		r.failHandlerFor("e", 2*time.Minute, warifu.Retryable(errHandler))
		r.send(append(numberedIDs("e", 30), "")...) // the last message has no ID
		r.start()
		elapse(time.Minute)
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Failed: 31})
		elapse(time.Minute)
		failed := []consumer.Reason{consumer.ReasonHandlerFailed}
		r.wantReplay(consumer.ReplayOptions{Reasons: failed, Limit: 10}, consumer.ReplayResult{Replayed: 10, Kept: 1})
		r.wantReplay(consumer.ReplayOptions{Reasons: failed}, consumer.ReplayResult{Replayed: 20, Kept: 1})
		r.wantEffects(numberedIDs("e", 30)...)
		r.wantAllAckedWithDeadLetters(consumer.ReasonNoID)
	})
}

func TestInterruptedReplayLosesNothing(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(time.Second); return nil }
		for _, id := range numberedIDs("e", 10) {
			r.broker.dead = append(r.broker.dead, consumer.Message{ID: id, Key: "k", Headers: forgedHeaders()})
		}
		r.start()
		// The messages share an order key and take 1s each, so the third is running at the deadline.
		ctx, cancel := context.WithTimeout(r.Context(), 2500*time.Millisecond)
		defer cancel()
		if got, err := r.consumer.Replay(ctx, consumer.ReplayOptions{}); got.Replayed != 3 || !errors.Is(err, context.DeadlineExceeded) {
			r.Errorf("Replay = %+v, %v; want 3 replayed and DeadlineExceeded", got, err)
		}
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 7})
		r.wantEffects(numberedIDs("e", 10)...)
	})
}

// A dead letter near the delivery limit is first put back as a new copy, so that it cannot be lost.
func TestReplayRestartsTheDeliveryCount(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		// Raw is the number of earlier deliveries.
		r.broker.settings.Replay, r.broker.deliveryLimit, r.broker.dead = true, 5, []consumer.Message{{ID: "a", Raw: 3}}
		r.start()
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Kept: 1})
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
	})
}

// The failed run leaves the event in doubt. A dead letter that still has its ID finds that out, and is
// parked. One whose header did not fit cannot be identified.
func TestReplayKeepsABrokerAssignedID(t *testing.T) {
	for name, c := range map[string]struct {
		headerBytesMax int
		want           consumer.ReplayResult
	}{"in the header": {0, consumer.ReplayResult{Parked: 1}}, "lost": {1, consumer.ReplayResult{Failed: 1}}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useBrokerAssignedIDs()
				r.broker.settings.Replay, r.broker.headerBytesMax, r.cfg.MaxAttempts = true, c.headerBytesMax, 1
				r.failHandlerFor("", time.Second, errHandler)
				r.broker.source <- consumer.Message{ID: "a", Raw: "1"}
				r.start()
				elapse(time.Minute)
				r.wantReplay(consumer.ReplayOptions{}, c.want)
				r.wantEffects()
			})
		})
	}
}

// The ID comes from Raw, which the broker assigns, and the dead letter has no header with the original's.
func TestReplayNeverRunsACopyThatLostItsID(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.ID = func(m *consumer.Message) (string, error) { return m.Raw.(string), nil }
		r.broker.settings.Replay, r.broker.dead = true, []consumer.Message{{ID: "a", Raw: "2"}}
		r.start()
		for range 3 {
			r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Failed: 1})
			elapse(time.Minute)
		}
		r.wantEffects()
	})
}

func TestReplayNeedsAnAdapterThatSupportsIt(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.start()
		if _, err := r.consumer.Replay(r.Context(), consumer.ReplayOptions{}); !errors.Is(err, consumer.ErrConfig) {
			r.Errorf("Replay = %v, want ErrConfig", err)
		}
	})
}

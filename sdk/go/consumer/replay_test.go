package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

func (r *rig) wantReplay(opts consumer.ReplayOptions, want consumer.ReplayResult) {
	r.Helper()
	if got, err := r.consumer.Replay(r.Context(), opts); got != want || err != nil {
		r.Fatalf("Replay(%+v) = %+v, %v; want %+v", opts, got, err, want)
	}
}

func TestReplay(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.settings.Replay, r.cfg.MaxPause = true, -1
		r.failing("e", 2*time.Minute, warifu.Retryable(errHandler))
		r.send(append(numbered("e", 30), "")...)
		r.start()
		elapse(time.Minute)
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Failed: 31})
		elapse(time.Minute)
		failed := []consumer.Reason{consumer.ReasonHandlerFailed}
		r.wantReplay(consumer.ReplayOptions{Reasons: failed, Limit: 10}, consumer.ReplayResult{Replayed: 10, Kept: 1})
		r.wantReplay(consumer.ReplayOptions{Reasons: failed}, consumer.ReplayResult{Replayed: 20, Kept: 1})
		r.wantEffects(numbered("e", 30)...)
		r.wantDead(consumer.ReasonNoID)
	})
}

func TestInterruptedReplayLosesNothing(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.settings.Replay = true
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(time.Second); return nil }
		for _, id := range numbered("e", 10) {
			r.broker.dead = append(r.broker.dead, consumer.Message{ID: id, Key: "k", Headers: forgedHeaders()})
		}
		r.start()
		ctx, cancel := context.WithTimeout(r.Context(), 2500*time.Millisecond)
		defer cancel()
		if got, err := r.consumer.Replay(ctx, consumer.ReplayOptions{}); got.Replayed != 3 || !errors.Is(err, context.DeadlineExceeded) {
			r.Errorf("%+v, %v", got, err)
		}
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 7})
		r.wantEffects(numbered("e", 10)...)
	})
}

func TestReplayRestartsTheDeliveryCount(t *testing.T) {
	run(t, func(r *rig) {
		r.broker.settings.Replay, r.broker.limit, r.broker.dead = true, 5, []consumer.Message{{ID: "a", Raw: 3}}
		r.start()
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Kept: 1})
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
	})
}

func TestReplayKeepsABrokerAssignedID(t *testing.T) {
	for name, c := range map[string]struct {
		room int
		want consumer.ReplayResult
	}{"in the header": {0, consumer.ReplayResult{Parked: 1}}, "lost": {1, consumer.ReplayResult{Failed: 1}}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.useSequence()
				r.broker.settings.Replay, r.broker.headerRoom, r.cfg.MaxAttempts = true, c.room, 1
				r.failing("", time.Second, errHandler)
				r.broker.source <- consumer.Message{ID: "a", Raw: "1"}
				r.start()
				elapse(time.Minute)
				r.wantReplay(consumer.ReplayOptions{}, c.want)
				r.wantEffects()
			})
		})
	}
}

func TestReplayNeverRunsACopyThatLostItsID(t *testing.T) {
	run(t, func(r *rig) {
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
	run(t, func(r *rig) {
		r.start()
		if _, err := r.consumer.Replay(r.Context(), consumer.ReplayOptions{}); !errors.Is(err, consumer.ErrConfig) {
			r.Error(err)
		}
	})
}

package consumer_test

import (
	"context"
	"slices"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// Messages with one order key run one at a time, in order. The first of the 40 keyed messages is stuck.
func TestStuckMessageDelaysOnlyItsOrderKey(t *testing.T) {
	const first = "k0000"
	for name, makeStuck := range map[string]func(*loopTest){
		"failure":          func(r *loopTest) { r.failHandlerFor(first, 7*time.Second, warifu.Retryable(errHandler)) },
		"unavailable":      func(r *loopTest) { r.failHandlerFor(first, time.Minute, consumer.Unavailable(errHandler)) },
		"leased elsewhere": func(r *loopTest) { r.claimElsewhere(first) },
		"slow handler": func(r *loopTest) {
			r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
				if m.ID == first {
					time.Sleep(time.Minute)
				}
				return nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				makeStuck(r)
				for _, id := range numberedIDs("k", 40) {
					r.broker.source <- consumer.Message{ID: id, Headers: map[string]string{consumer.HeaderOrderKey: "k"}}
				}
				r.send(numberedIDs("e", 100)...)
				r.start()
				elapse(6500 * time.Millisecond)
				r.wantEffects(numberedIDs("e", 100)...)
				elapse(2 * time.Minute)
				if got := r.effectsInOrder()[100:]; !slices.Equal(got, numberedIDs("k", 40)) {
					r.Errorf("order = %v, want the 40 keyed messages in order", got)
				}
			})
		})
	}
}

func TestBacklogOfAnUnblockedKeyDelaysNoOthers(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(time.Second); return nil }
		r.claimElsewhere("k0000") // blocks the key for 30s
		r.sendKeyed("k", numberedIDs("k", 100)...)
		r.start()
		elapse(40 * time.Second)
		r.sendKeyed("k", numberedIDs("later", 20)...)
		r.send("other")
		elapse(2 * time.Second)
		if !slices.Contains(r.effectsInOrder(), "other") {
			r.Errorf("effects = %v, want them to include other", r.effectsInOrder())
		}
	})
}

// claimFailingHandler fails every claim of one event.
type claimFailingHandler struct{ consumer.Handler }

func (h claimFailingHandler) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	if e.ID == "unreadable" {
		return consumer.Attempt{Err: warifu.ErrInternal}
	}
	time.Sleep(time.Millisecond)
	return h.Handler.Handle(ctx, e, m)
}

func TestFailingClaimsOfOneEventDoNotPauseOthers(t *testing.T) {
	for name, healthyFirst := range map[string]bool{"busy": true, "quiet": false} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.Handler, r.broker.pollTime = claimFailingHandler{r.cfg.Handler}, time.Second
				r.start()
				ids := numberedIDs("e", 50)
				if healthyFirst {
					r.send(slices.Insert(slices.Clone(ids), 5, "unreadable")...)
				} else {
					r.send("unreadable")
					elapse(time.Minute)
					r.send(ids...)
				}
				elapse(10 * time.Second)
				r.wantEffects(ids...)
			})
		})
	}
}

// The loop holds at most 4096 waiting messages or 64 MiB, beyond its concurrency of 16.
func TestWaitingMessagesAreBounded(t *testing.T) {
	for name, c := range map[string]struct{ size, want int }{"count": {0, 4096 + 16}, "bytes": {1 << 20, 64 + 16}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.failHandlerFor("", forever, consumer.Unavailable(errHandler))
				body := make([]byte, c.size)
				for _, id := range numberedIDs("k", 4500) {
					r.broker.source <- consumer.Message{ID: id, Key: "k", Body: body}
				}
				r.start()
				elapse(500 * time.Millisecond)
				r.wantDeliveredAckedReleased(c.want, 0, 0)
			})
		})
	}
}

func TestConcurrencyOfOneKeepsTheOrderAcrossRetries(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Concurrency = 1
		r.failHandlerFor("a", 5*time.Second, warifu.Retryable(errHandler))
		r.send("a", "b")
		r.start()
		elapse(time.Minute)
		if got := r.effectsInOrder(); !slices.Equal(got, []string{"a", "b"}) {
			r.Errorf("order = %v, want a, b", got)
		}
	})
}

func TestSkippedMessagesNeedNoID(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Skip = func(m *consumer.Message) bool { return m.ID == "" }
		r.sendKeyed("k", "", "", "", "a", "", "b")
		r.start()
		elapse(time.Second)
		r.wantEffects("a", "b")
		r.wantDeliveredAckedReleased(6, 6, 0)
		if got := r.consumer.Stats().Skipped; got != 4 {
			r.Errorf("skipped = %d, want 4", got)
		}
	})
}

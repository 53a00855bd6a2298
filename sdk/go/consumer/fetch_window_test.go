package consumer_test

import (
	"context"
	"slices"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

func TestTroubleDelaysOnlyItsKey(t *testing.T) {
	const first = "k0000"
	for name, trouble := range map[string]func(*rig){
		"failure":          func(r *rig) { r.failing(first, 7*time.Second, warifu.Retryable(errHandler)) },
		"unavailable":      func(r *rig) { r.failing(first, time.Minute, consumer.Unavailable(errHandler)) },
		"leased elsewhere": func(r *rig) { r.claimElsewhere(first) },
		"slow handler": func(r *rig) {
			r.before = func(_ context.Context, m *consumer.Message) error {
				if m.ID == first {
					time.Sleep(time.Minute)
				}
				return nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				trouble(r)
				for _, id := range numbered("k", 40) {
					r.broker.source <- consumer.Message{ID: id, Headers: map[string]string{consumer.HeaderOrderKey: "k"}}
				}
				r.send(numbered("e", 100)...)
				r.start()
				elapse(6500 * time.Millisecond)
				r.wantEffects(numbered("e", 100)...)
				elapse(2 * time.Minute)
				if got := r.ordered()[100:]; !slices.Equal(got, numbered("k", 40)) {
					r.Errorf("order = %v", got)
				}
			})
		})
	}
}

func TestRecoveringKeyDelaysNoOthers(t *testing.T) {
	run(t, func(r *rig) {
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(time.Second); return nil }
		r.claimElsewhere("k0000")
		r.sendKeyed("k", numbered("k", 100)...)
		r.start()
		elapse(40 * time.Second)
		r.sendKeyed("k", numbered("later", 20)...)
		r.send("other")
		elapse(2 * time.Second)
		if !slices.Contains(r.ordered(), "other") {
			r.Errorf("effects = %v", r.ordered())
		}
	})
}

// unreadable fails every claim of one event.
type unreadable struct{ consumer.Handler }

func (h unreadable) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	if e.ID == "unreadable" {
		return consumer.Attempt{Err: warifu.ErrInternal}
	}
	time.Sleep(time.Millisecond)
	return h.Handler.Handle(ctx, e, m)
}

func TestFailingClaimsOfOneEventDoNotPauseOthers(t *testing.T) {
	for name, healthyFirst := range map[string]bool{"busy": true, "quiet": false} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.Handler, r.broker.pollTime = unreadable{r.cfg.Handler}, time.Second
				r.start()
				ids := numbered("e", 50)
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

func TestWaitingMessagesAreBounded(t *testing.T) {
	for name, c := range map[string]struct{ size, want int }{"count": {0, 4096 + 16}, "bytes": {1 << 20, 64 + 16}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.failing("", forever, consumer.Unavailable(errHandler))
				body := make([]byte, c.size)
				for _, id := range numbered("k", 4500) {
					r.broker.source <- consumer.Message{ID: id, Key: "k", Body: body}
				}
				r.start()
				elapse(500 * time.Millisecond)
				r.wantBroker(c.want, 0, 0)
			})
		})
	}
}

func TestOneSlotKeepsTheOrder(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.Concurrency = 1
		r.failing("a", 5*time.Second, warifu.Retryable(errHandler))
		r.send("a", "b")
		r.start()
		elapse(time.Minute)
		if got := r.ordered(); !slices.Equal(got, []string{"a", "b"}) {
			r.Errorf("order = %v", got)
		}
	})
}

func TestSkippedMessagesNeedNoID(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.Skip = func(m *consumer.Message) bool { return m.ID == "" }
		r.sendKeyed("k", "", "", "", "a", "", "b")
		r.start()
		elapse(time.Second)
		r.wantEffects("a", "b")
		r.wantBroker(6, 6, 0)
		if got := r.consumer.Stats().Skipped; got != 4 {
			r.Errorf("skipped = %d", got)
		}
	})
}

package consumer_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// markedHandler refuses the events whose IDs start with "old", as a server with a provisional mark does.
type markedHandler struct {
	consumer.Handler
	withdrawn atomic.Bool
	refusals  atomic.Int64
}

func (h *markedHandler) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	if h.withdrawn.Load() || !strings.HasPrefix(e.ID, "old") {
		return h.Handler.Handle(ctx, e, m)
	}
	h.refusals.Add(1)
	return consumer.Attempt{Err: &warifu.Error{Op: "claim", Reason: "RESTORED", RetryAfter: 30 * time.Second, NotApplied: true}}
}

func TestEventsWaitForAProvisionalMarkWhileLaterOnesRun(t *testing.T) {
	old := numbered("old", 20) // more than the concurrency
	for name, c := range map[string]struct {
		key        string
		headerRoom int
		parked     int64
	}{"parked": {parked: 20}, "ordered": {key: "k"}, "too large to park": {headerRoom: 40}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				created, mark := time.Now(), &markedHandler{Handler: r.cfg.Handler}
				r.cfg.Handler, r.broker.headerRoom = mark, c.headerRoom
				r.cfg.Time = func(*consumer.Message) (time.Time, error) { return created, nil }
				r.sendKeyed(c.key, old...)
				r.send("new")
				r.start()
				elapse(time.Second)
				r.wantEffects("new")
				elapse(3 * time.Minute)
				if s, lines := r.consumer.Stats(), r.logged("WARN", "old0000", "message "); s.Parked != c.parked || mark.refusals.Load() > 7*20 || lines == 0 {
					r.Errorf("%d refusals, %d log lines, %+v", mark.refusals.Load(), lines, s)
				}
				mark.withdrawn.Store(true)
				elapse(time.Minute)
				r.wantEffects(append([]string{"new"}, old...)...)
				r.wantDead()
				if c.key != "" && !slices.IsSorted(r.ordered()) {
					r.Errorf("the order is %v", r.ordered())
				}
			})
		})
	}
}

func TestMarkPausesAConsumerWithoutEventTimes(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.Handler = &markedHandler{Handler: r.cfg.Handler}
		r.send(numbered("old", 40)...)
		r.start()
		elapse(time.Minute)
		if s := r.consumer.Stats(); s.Parked != 0 || s.Paused == 0 {
			r.Errorf("%+v", s)
		}
	})
}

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

// After a failover that may have lost records, a server sets a provisional restore mark. It refuses
// the events from before that time, until an operator confirms or withdraws the mark. The loop parks
// their messages in a retry queue, or holds them in place if it cannot.

// restoreMarkHandler refuses the events whose IDs start with "old", as such a server would.
type restoreMarkHandler struct {
	consumer.Handler
	withdrawn atomic.Bool
	refusals  atomic.Int64
}

func (h *restoreMarkHandler) Handle(ctx context.Context, e warifu.Event, m *consumer.Message) consumer.Attempt {
	if h.withdrawn.Load() || !strings.HasPrefix(e.ID, "old") {
		return h.Handler.Handle(ctx, e, m)
	}
	h.refusals.Add(1)
	return consumer.Attempt{Err: &warifu.Error{Op: "claim", Reason: "RESTORED", RetryAfter: 30 * time.Second, NotApplied: true}}
}

func TestEventsWaitForAProvisionalMarkWhileLaterOnesRun(t *testing.T) {
	old := numberedIDs("old", 20) // more than the concurrency
	for name, c := range map[string]struct {
		key            string
		headerBytesMax int
		parked         int64
	}{"parked": {parked: 20}, "ordered": {key: "k"}, "too large to park": {headerBytesMax: 40}} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				created, mark := time.Now(), &restoreMarkHandler{Handler: r.cfg.Handler}
				r.cfg.Handler, r.broker.headerBytesMax = mark, c.headerBytesMax
				r.cfg.Time = func(*consumer.Message) (time.Time, error) { return created, nil }
				r.sendKeyed(c.key, old...)
				r.send("new")
				r.start()
				elapse(time.Second)
				r.wantEffects("new")
				elapse(3 * time.Minute)
				// With a RetryAfter of 30s, each of the 20 events is claimed at most 7 times in 3 minutes.
				if s, lines := r.consumer.Stats(), r.countLogLines("WARN", "old0000", "message "); s.Parked != c.parked || mark.refusals.Load() > 7*20 || lines == 0 {
					r.Errorf("%d refusals, %d log lines, stats %+v; want at most 7 for each event, a warning and %d parked", mark.refusals.Load(), lines, s, c.parked)
				}
				mark.withdrawn.Store(true)
				elapse(time.Minute)
				r.wantEffects(append([]string{"new"}, old...)...)
				r.wantAllAckedWithDeadLetters()
				if c.key != "" && !slices.IsSorted(r.effectsInOrder()) {
					r.Errorf("the order is %v, want it sorted", r.effectsInOrder())
				}
			})
		})
	}
}

// Without event times, the server would refuse every new event, so parking would not help.
func TestRestoreMarkPausesAConsumerWithoutEventTimes(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Handler = &restoreMarkHandler{Handler: r.cfg.Handler}
		r.send(numberedIDs("old", 40)...)
		r.start()
		elapse(time.Minute)
		if s := r.consumer.Stats(); s.Parked != 0 || s.Paused == 0 {
			r.Errorf("stats = %+v, want messages paused and none parked", s)
		}
	})
}

//go:build !race

// These tests run for hours of virtual time, which is slow under the race detector.

package consumer_test

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// The loop retries a failing message for an hour by default. After a Retryable error, the delay grows
// to a few minutes. After an unknown outcome, the runs come at 56s, 225s, 15 minutes and an hour.
func TestDefaultRetryPeriodCarriesAMessageThroughAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		err            error
		outage, within time.Duration // how long the handler fails, and by when it must have succeeded
	}{
		"brief":                  {warifu.Retryable(errHandler), 25 * time.Second, 90 * time.Second},
		"long":                   {warifu.Retryable(errHandler), 30 * time.Minute, 33 * time.Minute},
		"brief, unknown outcome": {errHandler, 130 * time.Second, 4 * time.Minute},
		"long, unknown outcome":  {errHandler, 30 * time.Minute, 61 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.failHandlerFor("", c.outage, c.err)
				r.send("a")
				r.start()
				elapse(c.within)
				r.wantEffects("a")
				r.wantAllAckedWithDeadLetters()
			})
		})
	}
}

// A plain error leaves the outcome unknown, so the loop makes only five runs in the hour's period.
func TestRunsThatMayHaveHadAnEffectAreSpreadOverThePeriod(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.deliveryLimit = 20
		failures := r.failureTimes(errHandler)
		r.send("a")
		for range 7 { // restarts neither add runs nor look like crashes
			r.start()
			elapse(9 * time.Minute)
			if err := r.stop(); err != nil {
				r.Fatal(err)
			}
		}
		r.wantDeadLetterCount(1)
		got := failures()
		for i := range got {
			got[i] = got[i].Round(time.Second)
		}
		if want := []time.Duration{0, 56 * time.Second, 225 * time.Second, 15 * time.Minute, time.Hour}; !slices.Equal(got, want) {
			r.Errorf("runs at %v, want %v", got, want)
		}
		// The loop logs this line for an event that it suspects of a crash.
		if r.countLogLines("runs alone") > 0 {
			r.Error("a failure counted as a crash")
		}
	})
}

// countUnknownOutcomes makes the handler return the errors of fail. The returned function gives the most errors with an
// unknown outcome that one event has had.
func (r *loopTest) countUnknownOutcomes(fail func(run int) error) (most func() int) {
	var mu sync.Mutex
	runs, unknown := map[string]int{}, map[string]int{"": 0}
	r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
		mu.Lock()
		defer mu.Unlock()
		runs[m.ID]++
		err := fail(runs[m.ID])
		if err != nil && !warifu.IsRetryable(err) {
			unknown[m.ID]++
		}
		return err
	}
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return slices.Max(slices.Collect(maps.Values(unknown)))
	}
}

// Each of these runs may repeat an effect, so neither a pause nor a reported outage adds any.
func TestOutagesAddNoRunsWithAnUnknownOutcome(t *testing.T) {
	for name, c := range map[string]struct {
		events           int
		ordered, reports bool // reports: every second run reports an outage
	}{
		"pause":           {events: 4},
		"pause, ordered":  {events: 4, ordered: true},
		"reported outage": {events: 1, reports: true},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				most := r.countUnknownOutcomes(func(run int) error {
					if c.reports && run%2 == 0 {
						return consumer.Unavailable(errHandler)
					}
					return errHandler
				})
				for _, id := range numberedIDs("e", c.events) {
					if c.ordered {
						r.sendKeyed(id, id)
					} else {
						r.send(id)
					}
				}
				r.start()
				elapse(59 * time.Minute)
				r.wantDeadLetterCount(0)
				elapse(11 * time.Minute)
				r.wantDeadLetterCount(c.events)
				if got := most(); got != 5 {
					r.Errorf("an event had %d unknown outcomes, want 5", got)
				}
			})
		})
	}
}

// While new events keep failing, the earlier ones keep their runs for the end of the outage. They then run soon.
func TestRunsWithAnUnknownOutcomeWaitForTheEndOfAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		events           int
		interval, within time.Duration // between events, and from the last event to the last effect
		ordered          bool
		deployAfter      int // events
	}{
		"longer than the period": {events: 100, interval: 45 * time.Second, within: 4 * time.Minute},
		"with a deploy":          {events: 100, interval: 45 * time.Second, within: 4 * time.Minute, deployAfter: 90},
		"order keys":             {events: 60, interval: 5 * time.Second, within: time.Minute, ordered: true},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.deliveryLimit = 20
				end := time.Now().Add(time.Duration(c.events-2) * c.interval)
				most := r.countUnknownOutcomes(func(int) error {
					if time.Now().Before(end) {
						return errHandler
					}
					return nil
				})
				r.start()
				for i, id := range numberedIDs("e", c.events) {
					if c.ordered {
						r.sendKeyed(id, id)
					} else {
						r.send(id)
					}
					if elapse(c.interval); i+1 == c.deployAfter {
						if err := r.stop(); err != nil {
							r.Fatal(err)
						}
						r.start()
					}
				}
				elapse(c.within)
				r.wantEffects(numberedIDs("e", c.events)...)
				r.wantDeadLetterCount(0)
				if got := most(); got > 2 {
					r.Errorf("an event had %d unknown outcomes before its success, want at most 2", got)
				}
			})
		})
	}
}

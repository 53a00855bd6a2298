//go:build !race

// These tests run for hours of virtual time, which is slow under the race detector.

package consumer_test

import (
	"slices"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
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

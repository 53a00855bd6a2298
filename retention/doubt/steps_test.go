package doubt_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/storagetest"
)

const secretStep = "mail-alice"

func withEmbeddedStore(t *testing.T, f func(*fixture)) {
	t.Helper()
	clock := storagetest.NewClock(storagetest.Start)
	s, err := pebble.Open(pebble.Config{Dir: "store", FS: vfs.NewMem(), Clock: clock.Now})
	if err != nil {
		t.Fatal(err)
	}
	withRunningStore(t, s, func(s *pebble.Store) { f(newFixtureOn(t, clock, s, s.Registry())) })
}

// write applies a transition of rec's attempt, and returns the new record.
func (w *fixture) write(t *testing.T, rec *claim.Record, tr claim.Transition) *claim.Record {
	t.Helper()
	tr.Key, tr.Attempt, tr.Fence = rec.Key, rec.AttemptID, rec.Fence
	found, err := w.store.Transition(t.Context(), []claim.Transition{tr})
	if err := checkApplied(found, err); err != nil {
		t.Fatal(err)
	}
	return &found[0].Record
}

func (w *fixture) saveStep(t *testing.T, rec *claim.Record, status claim.StepStatus) *claim.Record {
	t.Helper()
	return w.write(t, rec, claim.Transition{Kind: claim.SaveSteps, Steps: &claim.StepChange{
		Base: rec.Steps, At: claim.FromTime(w.clock.Now()), Reports: []claim.StepReport{{Name: secretStep, Status: status, Number: 1}},
	}})
}

// reportsAfter runs the monitor after a while, and returns the data of all messages so far.
func (w *fixture) reportsAfter(t *testing.T, d time.Duration, eventIDs bool) (all []doubt.Data) {
	t.Helper()
	w.clock.Advance(d)
	w.runMonitor(t, 2, w.withWebhook, func(c *doubt.Config) { c.EventIDs = eventIDs })
	seen := map[string]bool{}
	for _, m := range w.dispatcher.offered {
		var e doubt.Event
		if err := json.Unmarshal(m.Body, &e); err != nil {
			t.Fatal(err)
		}
		if !seen[m.ID] { // as a receiver deduplicates
			seen[m.ID], all = true, append(all, e.Data)
		}
	}
	return all
}

func TestOpenStepIsReportedAtOnceAndNamedOnlyWithEventIDs(t *testing.T) {
	t.Parallel()
	for eventIDs, want := range map[bool][]string{true: {secretStep}, false: nil} {
		withEmbeddedStore(t, func(w *fixture) {
			rec := w.saveStep(t, &w.claim(t, request("e"))[0], claim.StepStarted)
			w.reportsAfter(t, 0, eventIDs)
			w.write(t, rec, claim.Transition{Kind: claim.Release})
			got := w.reportsAfter(t, time.Second, eventIDs)
			if len(got) != 1 || got[0].Why != doubt.StepOpen || !slices.Equal(got[0].OpenSteps, want) {
				t.Errorf("reports = %+v, want one with STEP_OPEN and the steps %v", got, want)
			}
			if w.putInDoubt[1] != 1 || strings.Contains(w.log.String(), secretStep) {
				t.Errorf("counted %d claims, want 1, and a log without the step's name:\n%s", w.putInDoubt[1], w.log)
			}
		})
	}
}

// The events expire after 2 hours, long after the frequent rounds have passed their leases.
func TestHalfDoneEventIsReportedWithinAnHourOfItsExpiry(t *testing.T) {
	t.Parallel()
	withEmbeddedStore(t, func(w *fixture) {
		w.reportsAfter(t, 0, true)
		recs := w.claim(t, request("crashed"), request("released", holdPolicy), request("capped", oneAttemptMax), request("without steps"))
		w.saveStep(t, &recs[0], claim.StepFinished)
		w.write(t, w.saveStep(t, &recs[1], claim.StepFinished), claim.Transition{Kind: claim.Release})
		w.write(t, w.saveStep(t, &recs[2], claim.StepFinished), claim.Transition{Kind: claim.Release})
		for _, d := range []time.Duration{time.Minute, 10 * time.Minute, 100 * time.Minute} {
			if got := w.reportsAfter(t, d, true); got != nil {
				t.Fatalf("reports before the expiry = %+v", got)
			}
		}
		got := w.reportsAfter(t, time.Hour, true)
		if len(got) != 3 {
			t.Fatalf("reports = %+v, want 3", got)
		}
		for i, data := range got {
			w.wantState(t, recs[i].Key, claim.InDoubt)
			if data.Why != doubt.HalfDone || !slices.Equal(data.FinishedSteps, []string{secretStep}) {
				t.Errorf("report = %+v, want EXPIRED_HALF_DONE and the finished step", data)
			}
		}
	})
}

func TestLostLeaseUnderHoldIsNotBlamedOnFinishedSteps(t *testing.T) {
	t.Parallel()
	withEmbeddedStore(t, func(w *fixture) {
		w.saveStep(t, &w.claim(t, request("e", holdPolicy))[0], claim.StepFinished)
		if got := w.reportsAfter(t, lease, true); len(got) != 1 || got[0].Why != doubt.LeaseLost {
			t.Errorf("reports = %+v, want one with LEASE_LOST", got)
		}
	})
}

func TestSecondDoubtOfOneGrantGetsItsOwnMessage(t *testing.T) {
	t.Parallel()
	withEmbeddedStore(t, func(w *fixture) {
		rec := w.saveStep(t, &w.claim(t, request("e"))[0], claim.StepStarted)
		w.reportsAfter(t, lease+doubt.CapGrace, true)
		w.saveStep(t, rec, claim.StepFinished) // the late result ends the doubt, but nothing delivers the event again
		w.reportsAfter(t, time.Minute, true)
		w.wantState(t, rec.Key, claim.InProgress)
		if got := w.reportsAfter(t, 3*time.Hour, true); len(got) != 2 || got[0].Why != doubt.StepOpen || got[1].Why != doubt.HalfDone {
			t.Errorf("reports = %+v, want STEP_OPEN and then EXPIRED_HALF_DONE", got)
		}
	})
}

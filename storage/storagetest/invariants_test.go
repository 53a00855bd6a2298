package storagetest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/warifu/warifu/storage/claim"
)

// The invariants are I1 (fencing tokens rise), I2 (one live lease), I3 (a completion is
// final), I4 (only the owner writes) and I5 (a resend changes nothing). A row with an empty
// want is a valid history.
func TestCheckInvariantsNamesTheInvariantThatAHistoryBreaks(t *testing.T) {
	t.Parallel()
	now := claim.FromTime(Start)
	one, two, own := request("a", 1), request("a", 2), request("a", 1)
	first := claim.Fresh(&one, now, 0)
	finishing := complete(first, result("one"))
	done, _, reply := finishing.Apply(&first, now)
	// grant is the event of a claim r that is granted at the given time, with the record before and after it.
	grant := func(r *claim.Request, at claim.Time, fence claim.Fence, before, after claim.Record) Event {
		return Event{Now: at, Before: before, After: after, Request: r, Answer: claim.Answer{
			Decision: claim.Granted, Attempt: 1, Fence: fence, Lease: testLease, ExpiresAt: after.ExpiresAt,
		}}
	}
	laterClaim := func(at claim.Time, d claim.Decision, c *claim.Completion) Event {
		return Event{Now: at, Before: done, After: done, Request: &two, Answer: claim.Answer{Decision: d, Completion: c}}
	}
	granted := grant(&one, now, first.Fence, claim.Record{}, first)
	completed := Event{Now: now, Before: first, After: done, Transition: &finishing, Reply: reply}
	nonOwner := finishing
	nonOwner.Attempt = two.Attempt
	changedStale := first
	changedStale.Version++
	soon := first
	soon.ExpiresAt = now.Add(time.Second)
	doneWithProgress, save := done, saveOf(first, now, false)
	doneWithProgress.Progress = save.Progress
	cutShort := first
	cutShort.LeaseUntil--
	otherBytes := *result("one")
	otherBytes.Body = []byte("other bytes, same sum")

	for _, c := range []struct {
		name, want string
		history    []Event
	}{
		{"grant, completion and duplicates", "", []Event{granted, completed, laterClaim(now, claim.Duplicate, result("one")), laterClaim(now, claim.Mismatch, nil)}},
		{"granted again at its expiry", "", []Event{granted, completed, grant(&two, done.ExpiresAt, first.Fence+1, done, claim.Fresh(&two, done.ExpiresAt, 0))}},
		{"takeover of an expired lease", "", []Event{granted, grant(&two, first.LeaseUntil, first.Fence+1, first, first)}},
		{"a smaller fence", "I1", []Event{granted, grant(&two, first.LeaseUntil, first.Fence-1, first, first)}},
		{"the same fence for another attempt", "I1", []Event{granted, grant(&two, first.LeaseUntil, first.Fence, first, first)}},
		{"two live grants", "I2", []Event{granted, grant(&two, first.LeaseUntil-1, first.Fence+1, first, first)}},
		{"granted after completion", "I3", []Event{granted, completed, grant(&two, done.ExpiresAt-1, first.Fence+1, done, claim.Fresh(&two, done.ExpiresAt-1, 0))}},
		{"in progress after completion", "I3", []Event{granted, completed, laterClaim(now, claim.HeldByOther, nil)}},
		{"another result", "I3", []Event{granted, completed, laterClaim(now, claim.Duplicate, result("two"))}},
		{"other bytes", "I3", []Event{granted, completed, laterClaim(now, claim.Duplicate, &otherBytes)}},
		{"non-owner acknowledged", "I4", []Event{granted, {Now: now, Before: first, After: first, Transition: &nonOwner, Reply: reply}}},
		{"stale, but changed", "I4", []Event{granted, {
			Now: now, Before: first, After: changedStale, Transition: &finishing, Reply: claim.Reply{Status: claim.Stale},
		}}},
		{"mismatch, but changed", "I4", []Event{granted, {
			Now: now, Before: first, After: changedStale, Request: &two, Answer: claim.Answer{Decision: claim.Mismatch},
		}}},
		{"a resend that changes its grant", "I5", []Event{granted, grant(&own, now, first.Fence, first, changedStale)}},
		{"deferred, but changed", "I4", []Event{granted, {
			Now: now, Before: first, After: changedStale, Request: &two, Answer: claim.Answer{Decision: claim.Deferred},
		}}},
		{"completed with progress", "progress", []Event{granted, {Now: now, Before: first, After: doneWithProgress, Transition: &finishing, Reply: reply}}},
		{"a save shortens the lease", "save", []Event{granted, {Now: now, Before: first, After: cutShort, Swap: &save}}},
		{"expires within a window", "window", []Event{grant(&one, now, first.Fence, claim.Record{}, soon)}},
	} {
		err := CheckInvariants(c.history)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// The random histories are only useful if they reach these outcomes.
func TestRandomHistoriesReachEveryKindOfOutcome(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: rapid runs too few cases under -short")
	}
	reached := map[string]int{}
	rapid.Check(t, func(rt *rapid.T) {
		h := &historyRun{T: rt, clock: NewClock(Start)}
		h.stores = newDifferentialStore(rapidT{T: rt, outer: t}, nil, h.clock, historyGrace)
		for range historyRounds {
			rt.Repeat(h.actions())
		}
		for i := range h.history {
			switch ev := &h.history[i]; {
			case ev.Request != nil:
				reached[ev.Answer.Decision.String()]++
				reached[fmt.Sprintf("takeover %d", ev.Answer.Takeover)]++
			case ev.Transition != nil:
				reached[fmt.Sprintf("kind %d %s", ev.Transition.Kind, ev.Reply.Status)]++
			case ev.Before.Version != ev.After.Version:
				reached[fmt.Sprintf("swap %d", ev.Swap.Kind)]++
			}
		}
	})
	t.Logf("reached %v", reached)
	// Transition kinds 1 to 3 are Complete, Extend and Release. Swaps 5 to 8 are PutInDoubt,
	// ResolveComplete, ResolveRetry and Forget.
	for _, want := range []string{
		"GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD", "ATTEMPT_ENDED", "takeover 1", "takeover 2",
		"kind 1 OK", "kind 1 STALE", "kind 1 RESULT_CONFLICT", "kind 2 OK", "kind 2 STALE", "kind 3 OK", "kind 3 STALE",
		"swap 5", "swap 6", "swap 7", "swap 8", "DEFERRED", fmt.Sprintf("swap %d", claim.SaveProgress),
	} {
		if reached[want] == 0 {
			t.Errorf("no history reached %s", want)
		}
	}
}

// With FencesFloat, a store may issue other fencing tokens than the model, if they map one to one.
func TestFloatingFencesAreMappedToTheModelsAndBack(t *testing.T) {
	t.Parallel()
	differential := &differentialStore{t: t}
	backend := &openBackend{name: "float", Backend: Backend{FencesFloat: true}, fences: map[claim.Key]map[claim.Fence]claim.Fence{}}
	record := func(fence claim.Fence) claim.Record {
		req := request("a", 1)
		rec := claim.Fresh(&req, 1, 0)
		rec.Fence = fence
		return rec
	}
	for _, pair := range [][2]claim.Fence{{100, 10}, {100, 10}, {101, 11}} {
		if got := differential.normalizeFence(backend, record(pair[0]), record(pair[1])); got.Fence != pair[1] {
			t.Errorf("fence %d became %d, want %d", pair[0], got.Fence, pair[1])
		}
	}
	if got := differential.normalizeFence(backend, record(105), record(11)); got.Fence == 11 {
		t.Error("a second store token for the same grant was accepted")
	}
	if backend.fence(key("a"), 11) != 101 || backend.fence(key("a"), 12) != noFence || backend.fence(key("b"), 11) != noFence {
		t.Error("want the model's token 11 translated to 101, and unknown tokens to noFence")
	}
}

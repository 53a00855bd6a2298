package claim

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// Under the HOLD policy, an event whose lease expired is in doubt. A worker can look up whether it
// took effect, and claim again with Recover set to the fencing token that it investigated. If it
// found the effect, it also sends the result.
func TestRecoveryClaimTakesOverOnlyTheInvestigatedGrant(t *testing.T) {
	afterLookup := func(r *Request) { r.Recover = Fence(t0) }
	afterStaleLookup := func(r *Request) { r.Recover = Fence(t0) - 1 }
	restored := func(r *Request) { r.Restored = t0 }
	held, firstDoubt := with(liveRecord(), holdPolicy), &Doubt{Fence: Fence(t0), Attempt: 1, Age: time.Second}
	for name, c := range map[string]struct {
		rec   Record
		req   Request
		want  Decision
		doubt *Doubt // the grant that the answer offers for a lookup, if any
	}{
		"no lookup":                              {held, claimBy(otherAttempt), Doubtful, firstDoubt},
		"effect not found":                       {held, claimBy(otherAttempt, afterLookup), Granted, nil},
		"already stored as in doubt":             {with(held, inDoubt), claimBy(otherAttempt, afterLookup), Granted, nil},
		"lookup of an older grant":               {held, claimBy(otherAttempt, afterStaleLookup), Doubtful, firstDoubt},
		"own attempt":                            {held, claimBy(ownAttempt, afterLookup), Doubtful, nil},
		"live lease":                             {with(held, func(r *Record) { r.LeaseUntil = holdEnd }), claimBy(otherAttempt, afterLookup), HeldByOther, nil},
		"other content":                          {held, claimBy(otherAttempt, afterLookup, withDigests(changedDigests)), Mismatch, nil},
		"not found, at the attempt cap":          {with(held, atCap), claimBy(otherAttempt, afterLookup), Doubtful, &Doubt{Fence(t0), 3, time.Second}},
		"found, at the attempt cap":              {with(held, atCap), claimBy(otherAttempt, afterLookup, withResult(resultSold)), Granted, nil},
		"restored from a backup since the grant": {with(held, inDoubt), claimBy(otherAttempt, afterLookup, restored), Doubtful, nil},
	} {
		via, after, got := decideAndApply(t, c.rec, &c.req, leaseEnd.Add(time.Second))
		if got.Decision != c.want || !cmp.Equal(got.Doubt, c.doubt) || (via != "") != (c.want == Granted) {
			t.Errorf("%s: answer %+v, written by %q; want %v with doubt %+v, and a write only for a grant", name, got, via, c.want, c.doubt)
		}
		if c.want == Granted && (after.Fence <= c.rec.Fence || after.Takeover != LeaseLapsed) {
			t.Errorf("%s: stored %+v, want a higher fence and the cause LeaseLapsed", name, after)
		}
	}
}

func TestRecoveryClaimMustCloseEveryOpenStep(t *testing.T) {
	open := liveRecord()
	open.applySteps((&StepChange{Reports: []StepReport{{Name: "charge", Status: StepStarted, Number: 1}}}).Plan())
	for name, want := range map[string]Decision{"charge": Granted, "another": Doubtful} {
		req := claimBy(otherAttempt, func(r *Request) {
			r.Recover, r.Lookups = Fence(t0), &StepChange{Reports: []StepReport{{Name: name, Status: StepNoEffect}}, Source: ByLookup}
		})
		if _, _, got := decideAndApply(t, open, &req, leaseEnd.Add(time.Second)); got.Decision != want {
			t.Errorf("after a lookup of %q: %v, want %v", name, got.Decision, want)
		}
	}
}

package claim

import "time"

// A worker recovers an event in doubt with two claims. The first returns a Doubt. The worker then
// looks the effect up, and names the Doubt's fence in the second. Nothing is written in between, so
// a failed lookup leaves the doubt as it was. Every grant changes the fence, so a lookup cannot
// vouch for an attempt that started after it.

// Doubt describes the attempt whose outcome is unknown.
type Doubt struct {
	Fence   Fence
	Attempt uint32
	Age     time.Duration // since its lease expired
}

func decideInDoubt(rec *Record, r *Request, now Time, own bool) Step {
	// A restore may have lost a later attempt, whose lease the Age would not reflect.
	restored := r.Restored != 0 && rec.GrantedAt <= r.Restored
	switch {
	case own, restored:
		return finalStep(Answer{Decision: Doubtful})
	case r.recovers(rec, now) && r.accountsForSteps(rec):
		return takeOverStep(rec, r, now)
	case rec.postdated(now) > 0: // the recovery delay would otherwise start only when that lease ends
		return swapStep(Redate, rec, nil)
	}
	doubt := &Doubt{Fence: rec.Fence, Attempt: rec.Attempt, Age: max(0, now.Sub(rec.LeaseUntil))}
	return finalStep(Answer{Decision: Doubtful, Doubt: doubt, Steps: DecodeSteps(rec.Steps)})
}

// recovers reports whether r may take over a record in doubt. The attempt cap limits runs, so it
// does not stop a claim that only records what the lookup found.
func (r *Request) recovers(rec *Record, now Time) bool {
	return rec.Effective(now) == InDoubt && r.Recover != 0 && r.Recover == rec.Fence && (r.Record != nil || !rec.AtCap())
}

// accountsForSteps reports whether a recovery leaves no step open. It may not complete an event that has
// steps, because the effect that its lookup found is only one of several.
func (r *Request) accountsForSteps(rec *Record) bool {
	switch {
	case r.Record != nil:
		return rec.StepState == NoSteps
	case rec.StepState != StepOpen:
		return true
	case r.Lookups == nil:
		return false
	}
	p := r.Lookups.on(rec).Plan()
	return p.Writes() && p.State != StepOpen
}

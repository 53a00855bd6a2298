package doubt

import "github.com/warifu/warifu/storage/claim"

// Why is the reason that a claim is in doubt.
type Why string

// The reasons.
const (
	LeaseLost Why = "LEASE_LOST"        // the lease expired under HOLD
	AtCap     Why = "ATTEMPTS_USED"     // the lease expired on the last allowed attempt
	StepOpen  Why = "STEP_OPEN"         // the attempt ended while a held step's outcome was unknown
	HalfDone  Why = "EXPIRED_HALF_DONE" // the event reached its expiry with finished steps
)

// Reason returns why a record is in doubt.
func Reason(r *claim.Record) Why {
	// Marking a record postpones ExpiresAt, so this is the earliest that it can have been.
	expiry := max(r.ClaimedAt.Add(r.Policy.Retention), r.LeaseUntil.Add(r.Policy.Window))
	switch {
	case r.StepState == claim.StepOpen:
		return StepOpen
	case r.StepState == claim.StepsFinished && (r.EndedAt >= expiry || !r.Policy.Hold && !r.AtCap()):
		return HalfDone
	case r.Policy.Hold:
		return LeaseLost
	}
	return AtCap
}

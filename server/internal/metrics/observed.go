package metrics

import "github.com/warifu/warifu/storage/claim"

// These count the claims of clients in observe mode, whose handlers ran despite the decision. Like
// QuotaExceeded, they are decisions only in statistics, and their values are stored.
const (
	ObservedDuplicate claim.Decision = QuotaExceeded + 1 + iota
	ObservedMismatch
	ObservedInDoubt
	ObservedTooOld
)

// ObservedAs maps each decision that stops a handler to its counterpart in observe mode.
var ObservedAs = map[claim.Decision]claim.Decision{
	claim.Duplicate: ObservedDuplicate, claim.Mismatch: ObservedMismatch, claim.Doubtful: ObservedInDoubt, claim.TooOld: ObservedTooOld,
}

// Plain reverses ObservedAs, and returns any other decision unchanged.
func Plain(d claim.Decision) claim.Decision {
	if d > QuotaExceeded {
		for plain, observed := range ObservedAs {
			if d == observed {
				return plain
			}
		}
	}
	return d
}

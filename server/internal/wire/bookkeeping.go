package wire

import (
	"strings"

	"github.com/warifu/warifu/storage/claim"
)

// policyFor returns the policy of a new record. The loop's bookkeeping events have no effect, so they never go
// into doubt. An operator would otherwise be paged for them, and a retry would erase the evidence of a crash.
func policyFor(eventID string, p claim.Policy) claim.Policy {
	if !claim.IsBookkeeping(eventID) {
		return p
	}
	p.Hold, p.AttemptsMax = false, 0
	if strings.HasPrefix(eventID, "warifu/crash/") && strings.HasSuffix(eventID, "/active") {
		p.HoldMax = claim.HoldMaxUnlimited // the active worker renews its lease for as long as it runs
	}
	return p
}

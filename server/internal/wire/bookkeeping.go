package wire

import (
	"regexp"
	"strings"

	"github.com/warifu/warifu/storage/claim"
)

// bookkeepingID matches the events of the SDKs' consumer loop, which sdk/vectors/consumer/bookkeeping.json lists.
var bookkeepingID = regexp.MustCompile(`^warifu/((crash|retry)/[0-9a-f]{64}(/[0-9a-z]+)?|reuse/[0-9a-f]{32})$`)

// policyFor returns the policy of a new record. The loop's bookkeeping events have no effect, so they never go
// into doubt. An operator would otherwise be paged for them, and a retry would erase the evidence of a crash.
func policyFor(eventID string, p claim.Policy) claim.Policy {
	if strings.HasPrefix(eventID, "warifu/") && bookkeepingID.MatchString(eventID) {
		p.Hold, p.AttemptsMax = false, 0
	}
	if IsElection(eventID) {
		p.HoldMax = claim.HoldMaxUnlimited
	}
	return p
}

// IsElection reports whether the event is the one that elects a consumer loop's active worker. That worker
// renews the lease for as long as it runs, and the others keep claiming it.
func IsElection(eventID string) bool {
	return strings.HasSuffix(eventID, "/active") && strings.HasPrefix(eventID, "warifu/crash/") && bookkeepingID.MatchString(eventID)
}

package claim

import (
	"regexp"
	"strings"
)

// bookkeepingID matches the IDs in sdk/vectors/consumer/bookkeeping.json, and those that 0.2.0 workers write.
var bookkeepingID = regexp.MustCompile(`^warifu/((crash|retry)/[0-9a-f]{64}(/[0-9a-z]+)?|reuse/[0-9a-f]{32})$`)

// IsBookkeeping reports whether the SDKs' consumer loop claims the event for its own use. Such an event has no
// effect, so users' lists and counts leave it out. It still counts against quotas.
func IsBookkeeping(eventID string) bool {
	return strings.HasPrefix(eventID, "warifu/") && bookkeepingID.MatchString(eventID)
}

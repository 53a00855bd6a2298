package stats

import (
	"testing"

	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage/claim"
)

// In observe mode, a client runs every handler, and the server only reports what it would decide. Such a
// client claims again after IN_PROGRESS, or after a MISMATCH when it has an alternative digest. Only
// its final decision is counted.
func TestAnObservedRunCountsOnce(t *testing.T) {
	t.Parallel()
	const omitted = claim.Undecided
	for _, c := range []struct {
		request        claim.Request
		decision, want claim.Decision
	}{
		{claim.Request{HasAlternative: true}, claim.Mismatch, claim.Mismatch},
		{claim.Request{Observed: true}, claim.Granted, claim.Granted},
		{claim.Request{Observed: true}, claim.Mismatch, metrics.ObservedMismatch},
		{claim.Request{Observed: true}, claim.HeldByOther, omitted},
		{claim.Request{Observed: true, HasAlternative: true}, claim.Mismatch, omitted},
		{claim.Request{Observed: true, HasAlternative: true}, claim.Duplicate, metrics.ObservedDuplicate},
	} {
		got, final := countedAs(&c.request, &claim.Answer{Decision: c.decision})
		if final != (c.want != omitted) || final && got != c.want {
			t.Errorf("%s: counted as %d, final %t; want %d (0 means not final)", c.decision, got, final, c.want)
		}
	}
}

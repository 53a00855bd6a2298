package traffic

import (
	"testing"
	"time"

	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage/claim"
)

// In observe mode, a client runs every handler, and the server only reports what it would decide.
// The stored format of a traffic row counts observed claims as
// plain duplicates and mismatches, and separate subtotal rows hold the split.
func TestObservedClaimsKeepTheFormatOfTheTrafficRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	for range 2 {
		for d, n := range map[claim.Decision]int{claim.Duplicate: 1, metrics.ObservedDuplicate: 2, metrics.ObservedMismatch: 3} {
			f.Add(1, "orders", d, n, claim.FromTime(f.now))
		}
		f.step()
	}
	if got := *f.mustTotal(1, time.Hour, 12)["orders"]; got != (Counts{claim.Duplicate: 2, metrics.ObservedDuplicate: 4, metrics.ObservedMismatch: 6}) {
		t.Errorf("report = %v, want 2 duplicates, 4 observed duplicates and 6 observed mismatches", got)
	}
	// Read the hourly row, the monthly row and the monthly subtotal row. Each shared row has
	// 2 + 4 duplicates.
	month := monthTier.key(f.now)
	values, err := f.cfg.Store.Get(t.Context(), 1, []string{seriesTiers[2].key(f.now), month, observed.key(month)})
	if err != nil || values[2] != nil {
		t.Fatalf("monthly subtotal row = %v (error %v), want none", values[2], err)
	}
	for _, value := range values[:2] {
		entries, err := decodeRollup(nil, value)
		if got := rollupOf(entries).Total(); err != nil || got != (Counts{claim.Duplicate: 6, claim.Mismatch: 6}) {
			t.Errorf("shared row = %v (error %v), want 6 duplicates and 6 mismatches", got, err)
		}
	}
}

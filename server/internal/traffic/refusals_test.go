package traffic

import (
	"testing"
	"time"

	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

func (f *fixture) refuse(id claim.TenantID, consumer string, n int) {
	f.Add(id, consumer, metrics.QuotaExceeded, n, claim.FromTime(f.now))
}

// A tenant's per-minute row of claim counts has no count for
// quota refusals, so they are also kept in a separate subtotal row. Overflow is the name
// under which a row sums the consumers that it does not list.
func TestQuotaRefusalsSurviveARewriteOfTheTrafficRowAlone(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	f.refuse(1, "orders", 3)
	f.refuse(1, "typo", 2)
	f.step()

	// The rewrite adds a failure and merges "typo" into Overflow.
	key := seriesTiers[0].key(f.now)
	err := f.update(t.Context(), 1, []string{key}, func(_ *guard, values [][]byte) (activity.Batch, bool) {
		row := rollupOf(f.decode(t.Context(), nil, 1, key, values[0], make([][]byte, len(subtotals))))
		for _, c := range row {
			c[metrics.QuotaExceeded] = 0
		}
		row.Add("orders", &Counts{claim.Undecided: 1})
		row.Trim(Limits{Declared: 1, IsDeclared: f.limits(1).IsDeclared})
		return activity.Batch{Puts: []activity.Row{{Key: key, Value: row.encode()}}}, true
	})
	if err != nil {
		t.Fatal(err)
	}
	// The report has the 5 refusals and the failure. They must also survive the next flush.
	for added := range int64(2) {
		names := f.mustTotal(1, time.Hour, 6+added)
		if *names["orders"] != (Counts{claim.Undecided: 1, metrics.QuotaExceeded: 3 + added}) || *names[Overflow] != (Counts{metrics.QuotaExceeded: 2}) {
			t.Errorf("orders = %v, overflow = %v; want 1 failure and %d refusals, and 2 refusals", names["orders"], names[Overflow], 3+added)
		}
		f.refuse(1, "orders", 1)
		f.step()
	}
}

// The backlog holds the most unflushed minutes, each on another day and so in rows of its own.
func TestLongestBacklogFitsOneWrite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	for range pendingMinutesMax {
		f.now = f.now.Add(day)
		f.Add(1, "orders", metrics.ObservedDuplicate, 1, claim.FromTime(f.now))
		f.refuse(1, "orders", 1)
	}
	if err := f.tick(t.Context()); err != nil {
		t.Errorf("flushing the longest backlog: %v", err)
	}
}

package traffic

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// The recorder keeps monthly usage for each tenant. The fixture's clock starts an hour before the
// end of March. step runs one flush, and grant and refuse take a tenant, a consumer and a count.

func (f *fixture) month(at time.Time) *Month {
	f.tb.Helper()
	m, err := f.Month(f.tb.Context(), at)
	if err != nil {
		f.tb.Fatal(err)
	}
	return m
}

func TestMonthKeepsItsPeakBytesAcrossOutagesAndRestarts(t *testing.T) {
	t.Parallel()
	const tenants = activity.RowsMax + 1
	f := newFixture(t, tenants)
	// sample makes every tenant report that many stored bytes for one sampling period.
	sample := func(size int64) {
		f.cfg.StoredBytes = func(claim.TenantID) int64 { return size }
		for range sampleTicks {
			f.step()
		}
	}
	march := f.now
	sample(100)
	f.rows.write = unavailable
	sample(500)
	f.rows.write = nil
	sample(500)

	// Restart the server.
	f.Recorder = New(f.cfg)
	f.rows.writes.Store(0)
	if sample(200); f.rows.writes.Load() != 0 {
		t.Error("a size below the peak caused a write")
	}
	f.now = f.now.Add(time.Hour) // April starts
	sample(200)
	for at, want := range map[time.Time]int64{march: 500, f.now: 200} {
		m := f.month(at)
		if n := len(slices.Collect(m.Tenants())); n != tenants || m.PeakBytes(tenants) != want {
			t.Errorf("%v: %d tenants with a peak of %d, want %d with %d", at, n, m.PeakBytes(tenants), tenants, want)
		}
	}
}

// The tenant is deleted with one flush of unknown outcome and one that has not started.
func TestDeletedTenantsMonthlyArchiveCountsEachClaimOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2)
	march := f.now
	f.refuse(2, "orders", 1)
	f.now = f.now.Add(time.Hour)
	f.grant(2, "orders", 10)
	f.rows.write = func(ctx context.Context, b activity.Batch) (bool, error) {
		_, _ = f.rows.Memory.Write(ctx, b)
		return false, storage.ErrUnknown
	}
	f.step()
	f.grant(2, "orders", 100)
	f.directory.Swap(tableOf(t, 1)) // only tenant 1 remains
	for range 4 {
		f.step()
	}
	f.rows.write = unavailable
	if _, err := f.ArchivingStore().Purge(t.Context(), 2); !errors.Is(err, storage.ErrUnavailable) {
		t.Fatalf("a purge that cannot archive = %v, want ErrUnavailable", err)
	}
	f.rows.write = nil
	// Purge deletes the tenant's traffic rows (prefix "t") after archiving them. April has 10 + 100 grants.
	for purges := range 3 {
		for at, want := range map[time.Time]Counts{march: {metrics.QuotaExceeded: 1}, f.now: {claim.Granted: 110}} {
			if got, err := f.month(at).Claims(t.Context(), 2); err != nil || got != want {
				t.Errorf("%v after %d purges: %v, %v; want %v", at, purges, got, err, want)
			}
		}
		if _, err := f.ArchivingStore().Purge(t.Context(), 2); err != nil || f.countRows(2, "t") != 0 {
			t.Fatalf("after the purge: %d rows (error %v), want 0", f.countRows(2, "t"), err)
		}
	}
}

func TestStoredUsageRoundTripsAndRejectsCorruptBytes(t *testing.T) {
	t.Parallel()
	const value = "\x01\xac\x02" + "\x06\x01\x00\x82\x04\x05\x07"
	want := Counts{claim.Granted: 5, metrics.QuotaExceeded: 7}
	if u, err := decodeUsage([]byte(value)); err != nil || u.peakBytes != 300 || u.parts.Total() != want || string(u.encode()) != value {
		t.Errorf("decoded as %v (error %v), want a peak of 300, 5 grants and 7 refusals that encode to the same bytes", u, err)
	}
	for _, bad := range []string{"\x02" + value[1:], value[:len(value)-1], value + "\x00"} {
		if _, err := decodeUsage([]byte(bad)); !errors.Is(err, errUnreadable) {
			t.Errorf("decodeUsage(%q) = %v, want errUnreadable", bad, err)
		}
	}
}

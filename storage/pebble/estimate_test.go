package pebble

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestRecordEstimateTracksInsertsSweepsAndPurges(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now, Monotonic: func() time.Duration { return clock.Now().Sub(epoch) }})
	wantEstimate := func(when string, n int64) {
		t.Helper()
		st, err := s.Stats(t.Context())
		if err != nil || st.RecordsEstimate != n {
			t.Errorf("%s: about %d records, want %d; %v", when, st.RecordsEstimate, n, err)
		}
	}
	wantEstimate("empty", 0)
	insertMany(t, s, "a", 50)
	insertMany(t, s, "a", 10) // duplicates
	wantEstimate("filled", 50)
	clock.Advance(100 * time.Hour)
	if swept, err := s.Sweep(t.Context(), storage.Sweep{Limit: storage.SweepLimitMax}); err != nil || swept.Deleted != 50 {
		t.Fatalf("Sweep = %+v, %v; want 50 deleted", swept, err)
	}
	wantEstimate("swept", 0)
	insertMany(t, s, "a", 20) // swept, but still in the filter
	insertMany(t, s, "b", 10)
	// The 20 reclaimed keys and the 10 new ones make 30.
	wantEstimate("claimed again", 30)
	if err := s.RebuildFilter(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantEstimate("after a filter rebuild", 30)
	if purged, err := s.Purge(t.Context(), storage.TenantStep{Tenant: 1, Limit: 25}); err != nil || purged.Deleted != 25 {
		t.Fatalf("Purge = %+v, %v; want 25 deleted", purged, err)
	}
	wantEstimate("purged", 5)
}

package pebble

import (
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// Tally counts a tenant's records in steps, and LimitMax allows longer steps. Records are
// in the engine, in memory or in both. Purge must ignore LimitMax.
func TestLongTallyStepsCountEachRecordOnceInFewerSteps(t *testing.T) {
	t.Parallel()
	const flushed, completed, recent = 21_000, 3000, 18_000
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 64 << 20, hooks: hooks{noBackfill: true}})
	insertMany(t, s, "a", flushed)
	flushAll(t, s)
	completeMany(t, s, "a", completed)
	insertMany(t, s, "b", recent)
	key := testRequest("a", [16]byte{}).Key
	tally := func(limitMax int) (sum map[string]storage.Counts, steps int) {
		sum = map[string]storage.Counts{}
		for step := (storage.TenantStep{Tenant: key.Tenant, Limit: storage.TenantStepMax, LimitMax: limitMax}); steps == 0 || step.Cursor != nil; steps++ {
			out, err := s.Tally(t.Context(), step)
			must(t, err)
			if len(out.Records) > max(step.Limit, limitMax) {
				t.Errorf("step %+v counted %d records, more than its limit", step, len(out.Records))
			}
			sum[key.Consumer], step.Cursor = sum[key.Consumer].Plus(out.Counts[key.Consumer]), out.Cursor
		}
		return sum, steps
	}
	want, ordinarySteps := tally(0)
	if c := want[key.Consumer]; c.Keys != flushed+recent || c.Completed != completed {
		t.Fatalf("counts in ordinary steps = %+v, want every key and completion once", c)
	}
	for _, limitMax := range []int{5000, longStepMax} {
		if got, steps := tally(limitMax); !maps.Equal(got, want) || steps > ordinarySteps/3 {
			t.Errorf("counts = %+v in %d steps, want %+v in at most a third of %d", got, steps, want, ordinarySteps)
		}
	}
	purged, err := s.Purge(t.Context(), storage.TenantStep{Tenant: key.Tenant, Limit: 10, LimitMax: longStepMax})
	if err != nil || purged.Deleted != 10 {
		t.Errorf("a purge of 10 deleted %d records: %v", purged.Deleted, err)
	}
}

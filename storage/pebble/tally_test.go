package pebble

import (
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// TestLongTallySteps: they count each record once, whether it is in the engine, in memory or in both.
func TestLongTallySteps(t *testing.T) {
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
				t.Errorf("%+v counted %d records", step, len(out.Records))
			}
			sum[key.Consumer], step.Cursor = sum[key.Consumer].Plus(out.Counts[key.Consumer]), out.Cursor
		}
		return sum, steps
	}
	want, short := tally(0)
	if c := want[key.Consumer]; c.Keys != flushed+recent || c.Completed != completed {
		t.Fatalf("in ordinary steps: %+v", c)
	}
	for _, limitMax := range []int{5000, longStepMax} {
		if got, steps := tally(limitMax); !maps.Equal(got, want) || steps > short/3 {
			t.Errorf("%+v in %d steps; ordinary ones count %+v in %d", got, steps, want, short)
		}
	}
	purged, err := s.Purge(t.Context(), storage.TenantStep{Tenant: key.Tenant, Limit: 10, LimitMax: longStepMax})
	if err != nil || purged.Deleted != 10 {
		t.Errorf("a purge of 10 deleted %d records: %v", purged.Deleted, err)
	}
}

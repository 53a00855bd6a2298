package pebble

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// TestSweepBetween stops sweeps between finding and deleting. What is written
// meanwhile stays in memory, or reaches the engine before the sweep goes on.
func TestSweepBetween(t *testing.T) {
	t.Parallel()
	open := func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		t.Helper()
		return mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now, SweepGrace: grace})
	}
	for name, flush := range map[string]bool{"in memory": false, "flushed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			storagetest.SweepBetween(t, open, func(store storage.Store, do func()) {
				s := store.(*Store)
				if s.cfg.hooks.sweepFound = nil; do != nil {
					s.cfg.hooks.sweepFound = func() {
						s.cfg.hooks.sweepFound = nil
						if do(); flush {
							flushAll(t, s)
						}
					}
				}
			})
		})
	}
}

// TestSweepWritesOut: at its end a sweep of many keys has what it deleted written
// out, so that the next one does not meet all of them again.
func TestSweepWritesOut(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
	insertMany(t, s, "a", sweepFlushMin)
	clock.Advance(claim.RetentionDefault + claim.SweepGrace + 2*time.Minute)
	if n := sweepAll(t, s, 400); n != sweepFlushMin {
		t.Fatalf("%d deleted", n)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.memtables.active.meta.seq != 0 {
		t.Error("the deletions are left in memory")
	}
}

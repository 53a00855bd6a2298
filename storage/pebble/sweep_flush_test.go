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

// SweepBetween is a shared suite. It writes to a record after a sweep has found it and before it
// deletes it, and checks that the record survives. The callback installs that write (do) as a
// one-time hook. The write stays in memory, or is flushed before the sweep continues.
func TestSweepKeepsARecordWrittenBetweenFindAndDelete(t *testing.T) {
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

// Otherwise the next sweep would scan the same index entries again.
func TestLargeSweepFlushesItsDeletions(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
	insertMany(t, s, "a", sweepFlushMin)
	clock.Advance(claim.RetentionDefault + claim.SweepGrace + 2*time.Minute)
	if n := sweepAll(t, s, 400); n != sweepFlushMin {
		t.Fatalf("%d deleted, want sweepFlushMin", n)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.memtables.active.meta.seq != 0 {
		t.Error("the deletions are left in memory")
	}
}

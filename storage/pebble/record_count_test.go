package pebble

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/transfer"
)

// neverFlushed is a memtable size at which a test's writes stay in the log, even if the store is idle.
const neverFlushed = 256 << 20

func TestRecordCountSurvivesACrash(t *testing.T) {
	t.Parallel()
	fs, clock := crashdisk.New(), storagetest.NewClock(epoch)
	cfg := Config{FS: fs, Clock: clock.Now, Monotonic: func() time.Duration { return clock.Now().Sub(epoch) }, MemTableBytes: 1 << 20}
	s := mustOpen(t, cfg)
	insertMany(t, s, "expired", 50)
	clock.Advance(100 * time.Hour)
	insertMany(t, s, "flushed", 300)
	sweepAll(t, s, 100)
	for i := range 200 {
		rec := claimUnderHold(t, s, fmt.Sprint("logged-", i))
		mustTransition(t, s, claim.Release, rec, nil)
	}
	cfg.FS, cfg.MemTableBytes = fs.CrashClone(vfs.CrashCloneCfg{}), 16<<10 // so that the replay needs several flushes
	// The 300 flushed and 200 logged records remain after the sweep.
	wantRecordCount(t, mustOpen(t, cfg), 500)

	_, err := s.Purge(t.Context(), storage.TenantStep{Tenant: 1, Limit: 100})
	must(t, err)
	cfg.FS = fs.CrashClone(vfs.CrashCloneCfg{})
	if n := mustOpen(t, cfg).filter.countToSave(); n != countUnknown && n != 400 {
		t.Errorf("count to save after a partial purge = %d, want 400 or countUnknown", n)
	}
}

// A store closes without flushing, so the next start has only the log to count from.
func TestRecordCountIsExactWhenANewStoreStopsBeforeItsFirstFlush(t *testing.T) {
	t.Parallel()
	fs := crashdisk.New()
	cfg := Config{FS: fs, Clock: storagetest.NewClock(epoch).Now, MemTableBytes: neverFlushed}
	s := mustOpen(t, cfg)
	insertMany(t, s, "logged", 700)
	crashed := fs.CrashClone(vfs.CrashCloneCfg{})
	must(t, s.Close())
	for _, cfg.FS = range []vfs.FS{fs, crashed} {
		s := mustOpen(t, cfg)
		wantFilterLoadedFromTables(t, s)
		wantRecordCount(t, s, 700)
		wantNoneGrantedAgain(t, s, "logged", 700)
	}
}

// Log replay recognizes an insert by its version of 1, but a copy imports records of any version.
func TestRecordCountIsUnknownAfterReplayingAnImport(t *testing.T) {
	t.Parallel()
	for name, claimedBefore := range map[string]int{"new store": 0, "store with a saved count": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := Config{Dir: "store", FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: neverFlushed}
			if claimedBefore > 0 {
				s := mustOpen(t, cfg)
				insertMany(t, s, "claimed", claimedBefore)
				flushAll(t, s)
				must(t, s.Close())
			}
			var batch transfer.Batch
			for i := range 400 {
				req := testRequest(fmt.Sprint("copied-", i), claim.AttemptID{1})
				rec := claim.FreshDated(&req, claim.FromTime(epoch), claim.FromTime(epoch), 0)
				if i%2 == 0 {
					rec.Version++
				}
				batch.Records = append(batch.Records, rec)
			}
			target, err := OpenCopy(withSmallBuffers(cfg))
			must(t, err)
			must(t, errors.Join(target.Import(t.Context(), &batch, nil, nil), target.Close()))

			s := mustOpen(t, cfg)
			if n, saved := s.filter.recordCount(), s.filter.countToSave(); n < 400 || saved != countUnknown {
				t.Errorf("record count = %d and count to save = %d, want at least 400 and countUnknown", n, saved)
			}
			wantNoneGrantedAgain(t, s, "copied", 400)
		})
	}
}

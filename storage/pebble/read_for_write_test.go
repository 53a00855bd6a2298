package pebble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// interleave runs act between the next write's unlocked read and its lock.
func interleave(s *Store, act func()) {
	s.cfg.hooks.fetched = func() {
		s.cfg.hooks.fetched = nil
		act()
	}
}

func TestWriteSeesWhatChangedDuringItsRead(t *testing.T) {
	t.Parallel()
	for _, flush := range []bool{false, true} {
		s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
		old := claimOne(t, s, "old", testRng())
		flushAll(t, s)
		maybeFlush := func() {
			if flush {
				flushAll(t, s)
			}
		}

		var rival claim.Record
		interleave(s, func() { rival = claimOne(t, s, "new", testRng()); maybeFlush() })
		found, err := s.InsertOrGet(t.Context(), []claim.Request{testRequest("new", claim.AttemptID{7}), testRequest("old", claim.AttemptID{7})})
		must(t, err)
		if rival.State == claim.Absent || found[0].Record.AttemptID != rival.AttemptID || found[1].Record.AttemptID != old.AttemptID {
			t.Errorf("flush %t: a key was granted twice: %+v", flush, found)
		}

		interleave(s, func() { mustTransition(t, s, claim.Complete, old, largeBody()); maybeFlush() })
		found, err = s.Transition(t.Context(), []claim.Transition{{Kind: claim.Release, Key: old.Key, Attempt: old.AttemptID, Fence: old.Fence}})
		must(t, err)
		if got := found[0]; got.Applied || got.Record.State != claim.Completed || len(got.Record.Completion.Body) != len(largeBody().Body) {
			t.Errorf("flush %t: a release missed the completion: %+v", flush, got)
		}
	}
}

// A flush invalidates each unlocked read, so after loadTries the write must read under the lock.
func TestFlushesDoNotStarveAWrite(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	old := claimOne(t, s, "old", testRng())
	flushAll(t, s)
	tries := 0
	s.cfg.hooks.fetched = func() {
		tries++
		must(t, s.heartbeat(t.Context()))
		flushAll(t, s)
	}
	if rec := mustTransition(t, s, claim.Release, old, nil); rec.State != claim.Released || tries != loadTries {
		t.Errorf("state %v after %d unlocked reads, want Released after loadTries", rec.State, tries)
	}
}

// The Bloom filter is rebuilt between a claim's read and its write. If the new filter lacked the key,
// the second claim would skip its read and be granted.
func TestKeyEntersAFilterBuiltDuringItsRead(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	s.filter.skipped.Store(auditEvery - 1) // one in auditEvery skipped reads is made anyway, as an audit
	interleave(s, func() { must(t, s.RebuildFilter(t.Context())) })
	first := claimOne(t, s, "a", testRng())
	found, err := s.InsertOrGet(t.Context(), []claim.Request{testRequest("a", claim.AttemptID{7})})
	if err != nil || found[0].Record.AttemptID != first.AttemptID || filterStats(t, s).Rebuilds != 1 {
		t.Errorf("second claim = %+v, %v; want the first attempt's record, after 1 filter rebuild", found, err)
	}
}

// The test empties the Bloom filter, and makes the next skipped read an audit.
func TestFilterAuditFindsAFlushedKeyThatTheFilterLost(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	claimOne(t, s, "a", testRng())
	flushAll(t, s)
	s.filter.current = s.filter.newGeneration(1 << 10)
	s.filter.skipped.Store(auditEvery - 1)
	_, err := s.InsertOrGet(t.Context(), []claim.Request{testRequest("a", claim.AttemptID{7})})
	if !errors.Is(err, storage.ErrUnavailable) || filterStats(t, s).AuditHits != 1 {
		t.Errorf("claim = %v, want ErrUnavailable and 1 audit hit", err)
	}
}

func TestWritesDoNotReadTheDiskUnderTheLock(t *testing.T) {
	t.Parallel()
	var watched atomic.Pointer[Store]
	var reads atomic.Int64
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if s := watched.Load(); s != nil && op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") {
			s.oldestFrozen() // deadlocks if the reader holds the lock
			reads.Add(1)
		}
		return nil
	}))
	s := mustOpen(t, Config{FS: fs, Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
	open := claimOne(t, s, "a", testRng())
	insertMany(t, s, "b", 200)
	mustTransition(t, s, claim.Complete, claimOne(t, s, "c", testRng()), largeBody())
	flushAll(t, s)
	watched.Store(s)
	mustTransition(t, s, claim.Release, open, nil)
	insertMany(t, s, "b", 300)
	if rec := claimOne(t, s, "c", testRng()); len(rec.Completion.Body) == 0 || reads.Load() == 0 {
		t.Errorf("%d table reads found %+v, want at least one read and the body", reads.Load(), rec)
	}
}

// With AllowInline, the first caller syncs the log on its own goroutine. The commits
// that queue behind it are synced afterward.
func TestOnlyTheInlineSyncerOutlastsItsDeadlineOnAStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := newFSFaults()
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: time.Now})
		synctest.Wait()
		gate := faults.block(syncsLog)
		ctx, cancel := context.WithTimeout(storage.AllowInline(t.Context()), time.Second)
		defer cancel()
		var results [2]chan error
		for i := range results {
			results[i] = make(chan error, 1)
			go func() {
				_, err := s.InsertOrGet(ctx, []claim.Request{
					testRequest(fmt.Sprint(i), claim.AttemptID{1}), testRequest(fmt.Sprint(i, "b"), claim.AttemptID{2}),
				})
				results[i] <- err
			}()
			synctest.Wait()
		}
		if err := <-results[1]; !errors.Is(err, storage.ErrUnknown) || len(results[0]) > 0 {
			t.Errorf("the queued caller got %v and %d inline callers returned, want ErrUnknown and 0", err, len(results[0]))
		}
		faults.stop()
		close(gate)
		must(t, <-results[0])
		s.mustGet(t, "1") // waits for the sync
	})
}

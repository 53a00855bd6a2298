package pebble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// ErrKeySeen marks a failure for a key that is known to exist. The caller must then not fail open,
// that is, run the handler without deduplication.

// wantKeySeenOnlyForStoredKey claims the stored key "done" and a new key. Both must fail, and
// only the first with storage.ErrKeySeen.
func wantKeySeenOnlyForStoredKey(ctx context.Context, t *testing.T, s *Store) {
	t.Helper()
	found, err := s.InsertOrGet(ctx, []claim.Request{testRequest("done", claim.AttemptID{7}), testRequest("new", claim.AttemptID{7})})
	if err != nil {
		t.Fatalf("the whole call failed: %v", err)
	}
	if !errors.Is(found[0].Err, storage.ErrKeySeen) || found[1].Err == nil || errors.Is(found[1].Err, storage.ErrKeySeen) {
		t.Errorf("stored key: %v; new key: %v; want ErrKeySeen and another error", found[0].Err, found[1].Err)
	}
}

func TestKeyIsSeenWhenItsResultCannotBeRead(t *testing.T) {
	t.Parallel()
	faults := newFSFaults()
	s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
	large := claim.Completion{Outcome: claim.Succeeded, Body: randomBytes(testRng(), 100<<10)}.Summed()
	done := mustTransition(t, s, claim.Complete, claimOne(t, s, "done", testRng()), &large)
	flushAll(t, s)
	s.mu.Lock() // put the record, but not its result, back into memory
	b := newBuilder(done.EndedAt)
	b.put(appendRecordKey(nil, &done.Key), &done, &done, true)
	s.apply(b)
	s.mu.Unlock()
	faults.set(func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") }, nil, syscall.EIO)
	defer faults.stop()
	wantKeySeenOnlyForStoredKey(t.Context(), t, s)
	if found, err := s.Get(t.Context(), []claim.Key{done.Key}); err != nil || !errors.Is(found[0].Err, storage.ErrKeySeen) {
		t.Errorf("Get: call error %v, want none and ErrKeySeen for the item", err)
	}
}

func TestKeyIsSeenWhenItsBatchCannotBeSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := newFSFaults()
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: storagetest.NewClock(epoch).Now})
		mustTransition(t, s, claim.Complete, claimOne(t, s, "done", testRng()), &claim.Completion{Outcome: claim.Succeeded})
		defer close(faults.block(syncsLog))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantKeySeenOnlyForStoredKey(ctx, t, s)
	})
}

func TestFlushToAFullDiskIsReportedAsFullNotUnavailable(t *testing.T) {
	t.Parallel()
	faults := newFSFaults()
	s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: storagetest.NewClock(epoch).Now})
	faults.set(createsFlushFile, nil, syscall.ENOSPC)
	defer faults.stop()
	var err error
	for n := 0; err == nil && n < 10_000; n++ {
		_, err = s.InsertOrGet(t.Context(), []claim.Request{testRequest(fmt.Sprint(n), claim.AttemptID{1})})
	}
	if !errors.Is(err, storage.ErrFull) {
		t.Errorf("got %v, want ErrFull", err)
	}
}

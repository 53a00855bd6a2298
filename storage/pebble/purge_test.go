package pebble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// purgedTenant is the tenant of testRequest. keptTenant is the next one.
const (
	purgedTenant claim.TenantID = 1
	keptTenant   claim.TenantID = 2
)

// purgeAll purges purgedTenant until nothing is left, and returns the number of deleted records.
func purgeAll(t *testing.T, s *Store, limit int) (deleted int) {
	t.Helper()
	step := storage.TenantStep{Tenant: purgedTenant, Limit: limit}
	for {
		out, err := s.Purge(context.Background(), step)
		if err != nil {
			t.Fatal(err)
		}
		deleted += out.Deleted
		if step.Cursor = out.Cursor; step.Cursor == nil {
			return deleted
		}
	}
}

func largeBody() *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, inlineBodyMax+1)}.Summed()
	return &c
}

// insertForTenant claims n events of a tenant, and completes every third with an out-of-line body.
func insertForTenant(t *testing.T, s *Store, tenant claim.TenantID, name string, n int) (recs []claim.Record) {
	t.Helper()
	for i := range n {
		req := testRequest(fmt.Sprintf("%s-%d", name, i), claim.AttemptID{1})
		req.Key.Tenant = tenant
		found, err := s.InsertOrGet(context.Background(), []claim.Request{req})
		if err != nil {
			t.Fatal(err)
		}
		rec := found[0].Record
		if i%3 == 0 {
			rec = mustTransition(t, s, claim.Complete, rec, largeBody())
		}
		recs = append(recs, rec)
	}
	return recs
}

// countTenantKeys counts a tenant's live keys with the prefix, in the engine and in memory.
func countTenantKeys(t *testing.T, s *Store, prefix byte, tenant claim.TenantID) (n int) {
	t.Helper()
	lower := appendRecordKey(nil, &claim.Key{Tenant: tenant})
	lower[0] = prefix
	lower = lower[:9]
	v, err := s.view(context.Background(), lower, successor(lower))
	if err != nil {
		t.Fatal(err)
	}
	for v.next() {
		n++
	}
	if err := v.close(); err != nil {
		t.Fatal(err)
	}
	return n
}

func wantPurged(t *testing.T, s *Store) {
	t.Helper()
	for _, prefix := range []byte{recordPrefix, bodyPrefix} {
		if n := countTenantKeys(t, s, prefix, purgedTenant); n != 0 {
			t.Fatalf("%d keys of kind %q are left", n, prefix)
		}
	}
}

// Records and bodies disappear at once, whether in memory or in the engine, and stay
// deleted after a flush. The sweep removes their expiry index entries later.
func TestPurgeDeletesAllOfOneTenantAndNothingElse(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{1, 7, storage.TenantStepMax} {
		for _, flushed := range []string{"all", "half", "none"} {
			t.Run(fmt.Sprintf("limit=%d, flushed=%s", limit, flushed), func(t *testing.T) {
				t.Parallel()
				clock := storagetest.NewClock(epoch)
				s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now, MemTableBytes: 1 << 20})
				first := insertForTenant(t, s, purgedTenant, "a", 30)
				kept := insertForTenant(t, s, keptTenant, "a", 9)
				if flushed != "none" {
					flushAll(t, s)
				}
				insertForTenant(t, s, purgedTenant, "b", 30)
				mustTransition(t, s, claim.Complete, first[1], largeBody()) // in the engine, and then in memory
				if flushed == "all" {
					flushAll(t, s)
				}
				if n := purgeAll(t, s, limit); n != 60 {
					t.Errorf("%d records deleted, want 60", n)
				}
				for range 2 {
					wantPurged(t, s)
					// The kept tenant has 9 records, and 3 of them have a body.
					if n := countTenantKeys(t, s, recordPrefix, keptTenant) + countTenantKeys(t, s, bodyPrefix, keptTenant); n != 9+3 {
						t.Errorf("another tenant has %d keys, want 12", n)
					}
					flushAll(t, s)
				}
				wantRecordsKept(t, s, kept)
				clock.Advance(claim.RetentionDefault + claim.SweepGrace + 2*time.Minute)
				if n := sweepAll(t, s, 10); n != len(kept) {
					t.Errorf("%d records swept, want %d", n, len(kept))
				}
				if n := countKeys(t, s, expiryPrefix); n != 0 {
					t.Errorf("%d index entries are left", n)
				}
			})
		}
	}
}

func wantRecordsKept(t *testing.T, s *Store, recs []claim.Record) {
	t.Helper()
	acked := map[claim.Key]claim.Record{}
	for _, rec := range recs {
		acked[rec.Key] = rec
	}
	if err := checkHasAcked(s, acked); err != nil {
		t.Fatal(err)
	}
}

// The test crashes the store after every purge step, with none, half or all of the unsynced
// data surviving. The other tenant must lose nothing. After the last step, no further purge is needed.
func TestPurgeCanBeFinishedAfterACrashAtAnyStep(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 5))
	clock := storagetest.NewClock(epoch)
	for round := range repetitions(4, 12) {
		fs := crashdisk.New()
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now, MemTableBytes: 16 << 10 << rng.IntN(6)})
		n := 20 + rng.IntN(40)
		insertForTenant(t, s, purgedTenant, "a", n)
		kept := insertForTenant(t, s, keptTenant, "a", 10)
		if rng.IntN(2) == 0 {
			flushAll(t, s)
		}
		insertForTenant(t, s, purgedTenant, "b", n)
		step := storage.TenantStep{Tenant: purgedTenant, Limit: 1 + rng.IntN(n)}
		for done := false; !done; {
			out, err := s.Purge(context.Background(), step)
			if err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
			step.Cursor, done = out.Cursor, out.Cursor == nil
			kept = append(kept, insertForTenant(t, s, keptTenant, fmt.Sprintf("r%x", step.Cursor), 2)...)
			crashed := fs.CrashClone(vfs.CrashCloneCfg{
				UnsyncedDataPercent: []int{0, 50, 100}[rng.IntN(3)], RNG: rand.New(rand.NewPCG(rng.Uint64(), 6)),
			})
			checkPurgedClone(t, crashed, clock, kept, done)
		}
	}
}

func checkPurgedClone(t *testing.T, fs *crashdisk.Disk, clock *storagetest.Clock, kept []claim.Record, done bool) {
	t.Helper()
	s, err := Open(withSmallBuffers(Config{Dir: "store", FS: fs, Clock: clock.Now}))
	if err != nil {
		t.Fatalf("open after crash: %v", err)
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	if !done {
		purgeAll(t, s, 10)
	}
	wantPurged(t, s)
	wantRecordsKept(t, s, kept)
	fresh := claimOne(t, s, "fresh", testRng())
	for _, rec := range kept {
		if fresh.Fence <= rec.Fence {
			t.Fatalf("new fence %d is not above the earlier fence %d", fresh.Fence, rec.Fence)
		}
	}
}

// A write for the tenant arrives before the purge deletes the keys that it found (early),
// or before it flushes. The contract excludes such writes, but each record must still
// be either complete with its body or absent.
func TestWriteDuringAPurgeLeavesNoRecordWithoutItsBody(t *testing.T) {
	t.Parallel()
	finish := func(t *testing.T, s *Store, recs []claim.Record) {
		t.Helper()
		mustTransition(t, s, claim.Complete, recs[1], largeBody())
	}
	forget := func(t *testing.T, s *Store, recs []claim.Record) {
		t.Helper()
		mustSwap(t, s, claim.NewSwap(claim.Forget, &recs[0], nil))
	}
	add := func(t *testing.T, s *Store, _ []claim.Record) {
		t.Helper()
		insertForTenant(t, s, purgedTenant, "a-1-new", 1) // within the range that is deleted
	}
	for name, act := range map[string]func(*testing.T, *Store, []claim.Record){"finish": finish, "forget": forget, "add": add} {
		for _, early := range []bool{true, false} {
			for _, flushed := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s, early=%t, flushed=%t", name, early, flushed), func(t *testing.T) {
					t.Parallel()
					s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
					recs := insertForTenant(t, s, purgedTenant, "a", 12)
					if flushed {
						flushAll(t, s)
					}
					raceWithPurge(t, s, early, flushed || name == "add", func() { act(t, s, recs) })
				})
			}
		}
	}
}

// raceWithPurge runs one purge step in its phases, and calls act before the deletion (early) or,
// if late allows it, after the deletion. mustReadTenant checks the records before and after each flush.
func raceWithPurge(t *testing.T, s *Store, early, late bool, act func()) {
	t.Helper()
	ctx := t.Context()
	step := storage.TenantStep{Tenant: purgedTenant, Limit: storage.TenantStepMax}
	var keys [][]byte
	if _, err := s.walkTenant(ctx, "purge", step, func(v *view) (bool, error) {
		keys = append(keys, bytes.Clone(v.key))
		return false, nil
	}, func() {}); err != nil {
		t.Fatal(err)
	}
	if early {
		act()
	}
	lower, _, err := tenantBounds("purge", step)
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.purgeKeys(ctx, lower, &purgeBatch{keys: keys})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.waitDurable(ctx, c); err != nil {
		t.Fatal(err)
	}
	if !early && late { // otherwise the record is already deleted
		act()
	}
	for range 2 {
		mustReadTenant(t, s)
		if err := s.flushNow(ctx); err != nil {
			t.Fatal(err)
		}
	}
	mustReadTenant(t, s)
	purgeAll(t, s, 3)
	wantPurged(t, s)
}

// mustReadTenant reads every record and checks that each completion has its whole body.
func mustReadTenant(t *testing.T, s *Store) {
	t.Helper()
	var keys []claim.Key
	err := s.Scan(t.Context(), func(k claim.Key) error { keys = append(keys, k); return nil })
	if err != nil {
		t.Fatal(err)
	}
	found, err := s.Get(t.Context(), keys)
	if err != nil {
		t.Fatal(err)
	}
	for i := range found {
		if c := found[i].Record.Completion; c != nil && len(c.Body) != inlineBodyMax+1 {
			t.Fatalf("%+v has a body of %d bytes", keys[i], len(c.Body))
		}
	}
}

// A step that times out reports ErrUnknown, because its deletions still take effect.
func TestLastPurgeStepWaitsForItsFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := newFSFaults()
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: time.Now})
		insertForTenant(t, s, purgedTenant, "a", 20)
		flushAll(t, s)
		gate := faults.block(createsFlushFile)
		fillMemory(t, s)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		step := storage.TenantStep{Tenant: purgedTenant, Limit: storage.TenantStepMax}
		if _, err := s.Purge(ctx, step); !errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("purge that timed out = %v, want %v", err, storage.ErrUnknown)
		}
		done := make(chan error, 1)
		go func() {
			_, err := s.Purge(t.Context(), step)
			done <- err
		}()
		synctest.Wait()
		select {
		case err := <-done:
			t.Errorf("the purge did not wait: %v", err)
		default:
		}
		faults.stop()
		close(gate)
		if err := <-done; err != nil {
			t.Error(err)
		}
		wantPurged(t, s)
	})
}

// A sweep deletes the remaining records between the two steps.
func TestEmptyLastPurgeStepStillFlushesEarlierSteps(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now, SweepGrace: time.Microsecond})
	insertForTenant(t, s, purgedTenant, "a", 5)
	for i := range 5 {
		req := testRequest(fmt.Sprintf("b-%d", i), claim.AttemptID{1})
		req.Lease, req.Policy.Window, req.Policy.Retention = time.Second, time.Second, 2*time.Second
		if _, err := s.InsertOrGet(t.Context(), []claim.Request{req}); err != nil {
			t.Fatal(err)
		}
	}
	flushAll(t, s)
	step := storage.TenantStep{Tenant: purgedTenant, Limit: 5}
	out, err := s.Purge(t.Context(), step)
	if err != nil || out.Deleted != 5 || out.Cursor == nil {
		t.Fatalf("first step = %+v, %v; want 5 deleted and a cursor", out, err)
	}
	clock.Advance(3 * time.Second)
	if n := sweepAll(t, s, 10); n != 5 {
		t.Fatalf("%d swept, want 5", n)
	}
	step.Cursor = out.Cursor
	if out, err = s.Purge(t.Context(), step); err != nil || out.Looked != 0 || out.Cursor != nil {
		t.Fatalf("last step = %+v, %v; want nothing scanned and no cursor", out, err)
	}
	wantPurged(t, s)
}

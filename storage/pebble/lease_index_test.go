package pebble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// A record in doubt is not granted again until an operator resolves it. The lease index holds the
// leases whose expiry puts the record in doubt: those under the HOLD policy or at the attempt cap.
// Lapsed reads it to find the expired ones.

func holdPolicyRequest(event string, attempt claim.AttemptID) claim.Request {
	req := testRequest(event, attempt)
	req.Policy.Hold = true
	return req
}

func claimUnderHold(t *testing.T, s *Store, event string) claim.Record {
	t.Helper()
	found, err := s.InsertOrGet(context.Background(), []claim.Request{holdPolicyRequest(event, testAttempt(testRng()))})
	if err != nil {
		t.Fatal(err)
	}
	return found[0].Record
}

func wantIndexed(t *testing.T, s *Store, want int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := s.mu.leases.byExpiry.Len(); got != want {
		t.Errorf("%d leases are indexed, want %d", got, want)
	}
}

// lapsedEvents returns the IDs of all events that Lapsed reports.
func lapsedEvents(t *testing.T, s *Store) map[string]bool {
	t.Helper()
	found := map[string]bool{}
	for step := (storage.LapseStep{Limit: 3}); ; {
		lapses, err := s.Lapsed(context.Background(), step)
		if err != nil {
			t.Fatal(err)
		}
		for i := range lapses.Records {
			found[lapses.Records[i].Key.EventID] = true
		}
		if step.Cursor = lapses.Cursor; step.Cursor == nil {
			return found
		}
	}
}

func TestLeaseIndexHoldsOnlyLeasesThatCanEndInDoubt(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	claimOne(t, s, "neither held nor capped", testRng())
	wantIndexed(t, s, 0)
	held := claimUnderHold(t, s, "held")
	clock.Advance(time.Second)
	extended := mustTransition(t, s, claim.Extend, claimUnderHold(t, s, "extended"), nil)
	wantIndexed(t, s, 2)
	mustTransition(t, s, claim.Release, extended, nil)
	wantIndexed(t, s, 1)
	mustTransition(t, s, claim.Complete, held, &done)
	wantIndexed(t, s, 0)

	capped := testRequest("capped", claim.AttemptID{7})
	capped.Policy.AttemptsMax = 1
	if _, err := s.InsertOrGet(t.Context(), []claim.Request{capped}); err != nil {
		t.Fatal(err)
	}
	wantIndexed(t, s, 1)
	clock.Advance(claim.RetentionDefault + claim.SweepGrace + time.Minute)
	sweepAll(t, s, 10)
	wantIndexed(t, s, 1) // the sweep keeps a record that will be in doubt

	for i := range 5 {
		claimUnderHold(t, s, fmt.Sprint("purged-", i))
	}
	wantIndexed(t, s, 6)
	for step := (storage.TenantStep{Tenant: 1, Limit: 2}); ; {
		purged, err := s.Purge(t.Context(), step)
		if err != nil {
			t.Fatal(err)
		}
		if step.Cursor = purged.Cursor; step.Cursor == nil {
			break
		}
	}
	wantIndexed(t, s, 0)
}

// Lapsed is unavailable until the index is loaded. It then finds the leases that were in
// memory, those in tables, and those granted since the restart.
func TestLeaseIndexIsRebuiltAfterACrash(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	for _, noFilter := range []bool{false, true} {
		clock, fs := storagetest.NewClock(epoch), crashdisk.New()
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		done := claim.Completion{Outcome: claim.Succeeded}.Summed()
		want := map[string]bool{}
		for i := range 300 {
			rec := claimUnderHold(t, s, fmt.Sprint(i))
			if i%3 == 0 {
				mustTransition(t, s, claim.Complete, rec, &done)
			} else {
				want[rec.Key.EventID] = true
			}
			if rng.IntN(100) == 0 {
				flushAll(t, s)
			}
		}
		crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(2) * 50, RNG: rng})
		s = mustOpen(t, Config{FS: crashed, Clock: clock.Now, NoFilter: noFilter})
		if _, err := s.Lapsed(t.Context(), storage.LapseStep{Limit: 1}); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("Lapsed before the index is loaded = %v, want %v", err, storage.ErrUnavailable)
		}
		want[claimUnderHold(t, s, "since").Key.EventID] = true
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.Run(ctx) }()
		for !s.isScanned() { // Run loads the index in the background
			if err := s.heartbeat(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		cancel()
		if err := <-ran; err != nil {
			t.Fatal(err)
		}
		clock.Advance(claim.LeaseDefault)
		found := lapsedEvents(t, s)
		for event := range want {
			if !found[event] {
				t.Errorf("no filter %t: %s is not found", noFilter, event)
			}
		}
		if len(found) != len(want) {
			t.Errorf("no filter %t: %d found, want %d", noFilter, len(found), len(want))
		}
		wantIndexed(t, s, len(want))
	}
}

// A record can change between the scan's read and its insert into the index.
func TestStaleLeaseFromAScanIsDroppedAndNotReported(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), vfs.NewMem()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	completes, extends := claimUnderHold(t, s, "completes"), claimUnderHold(t, s, "extends")
	claimUnderHold(t, s, "stays")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, Config{FS: fs, Clock: clock.Now})
	clock.Advance(time.Second)
	var stale []lease
	err := s.scanRecords(t.Context(), func(key, value []byte) error {
		x, _, err := storedLease(key, value)
		stale = append(stale, x)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	mustTransition(t, s, claim.Complete, completes, &done)
	extended := mustTransition(t, s, claim.Extend, extends, nil)
	s.mu.Lock()
	for _, x := range stale { // late, as the entries of a scan may be
		s.mu.leases.add(x)
	}
	s.mu.Unlock()
	if err := s.loadLeases(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantIndexed(t, s, 4) // the three scanned leases and the extended one; two of the scanned are stale
	clock.Set(completes.LeaseUntil.Std())
	if found := lapsedEvents(t, s); len(found) != 1 || !found["stays"] {
		t.Errorf("expired leases = %v, want only stays", found)
	}
	wantIndexed(t, s, 2)
	clock.Set(extended.LeaseUntil.Std())
	if found := lapsedEvents(t, s); len(found) != 2 || !found["extends"] {
		t.Errorf("expired leases = %v, want stays and extends", found)
	}
}

// A hook changes the record after Lapsed has found its lease and before it reads the record.
func TestRecordChangedDuringLapsedIsNotPutInDoubt(t *testing.T) {
	t.Parallel()
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	for _, c := range []struct {
		what string
		act  func(t *testing.T, s *Store, rec claim.Record)
	}{
		{"completed", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			mustTransition(t, s, claim.Complete, rec, &done)
		}},
		{"released", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			mustTransition(t, s, claim.Release, rec, nil)
		}},
		{"forgotten", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			mustSwap(t, s, claim.NewSwap(claim.Forget, &rec, nil))
		}},
		{"put in doubt", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			mustSwap(t, s, claim.NewSwap(claim.PutInDoubt, &rec, nil))
		}},
	} {
		for _, inMemory := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, in memory %t", c.what, inMemory), func(t *testing.T) {
				t.Parallel()
				clock := storagetest.NewClock(epoch)
				s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
				rec := claimUnderHold(t, s, "a")
				if !inMemory {
					flushAll(t, s)
				}
				clock.Set(rec.LeaseUntil.Std())
				s.cfg.hooks.lapsedFound = func() {
					c.act(t, s, rec)
					flushAll(t, s)
				}
				lapses, err := s.Lapsed(t.Context(), storage.LapseStep{Limit: 10})
				if err != nil {
					t.Fatal(err)
				}
				for i := range lapses.Records {
					found, err := s.Replace(t.Context(), []claim.Swap{claim.NewSwap(claim.PutInDoubt, &lapses.Records[i], nil)})
					if err != nil || found[0].Applied {
						t.Errorf("PutInDoubt = %+v, %v; want it not applied", found, err)
					}
				}
				s.cfg.hooks.lapsedFound = nil
				if found := lapsedEvents(t, s); len(found) != 0 {
					t.Errorf("expired leases = %v, want none", found)
				}
				wantIndexed(t, s, 0)
			})
		}
	}
}

package pebble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

func heldRequest(event string, attempt claim.AttemptID) claim.Request {
	req := testRequest(event, attempt)
	req.Policy.Hold = true
	return req
}

func claimHeld(t *testing.T, s *Store, event string) claim.Record {
	t.Helper()
	found, err := s.InsertOrGet(context.Background(), []claim.Request{heldRequest(event, testAttempt(testRng()))})
	if err != nil {
		t.Fatal(err)
	}
	return found[0].Record
}

// wantIndexed demands as many leases in the index as records are in doubt once
// their leases end.
func wantIndexed(t *testing.T, s *Store, want int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := s.mu.leases.byExpiry.Len(); got != want {
		t.Errorf("%d leases are indexed, want %d", got, want)
	}
}

// lapsedEvents are the event IDs of all that is overdue.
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

// TestLeaseIndexIsExact: without a scan, nothing is in it that is over.
func TestLeaseIndexIsExact(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	claimOne(t, s, "neither held nor capped", testRng())
	wantIndexed(t, s, 0)
	held := claimHeld(t, s, "held")
	clock.Advance(time.Second)
	extended := transition(t, s, claim.Extend, claimHeld(t, s, "extended"), nil)
	wantIndexed(t, s, 2)
	transition(t, s, claim.Release, extended, nil)
	wantIndexed(t, s, 1)
	transition(t, s, claim.Complete, held, &done)
	wantIndexed(t, s, 0)

	capped := testRequest("capped", claim.AttemptID{7})
	capped.Policy.AttemptsMax = 1
	if _, err := s.InsertOrGet(t.Context(), []claim.Request{capped}); err != nil {
		t.Fatal(err)
	}
	wantIndexed(t, s, 1)
	clock.Advance(claim.RetentionDefault + claim.SweepGrace + time.Minute)
	sweepAll(t, s, 10)
	wantIndexed(t, s, 1) // it will be in doubt

	for i := range 5 {
		claimHeld(t, s, fmt.Sprint("purged-", i))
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

// TestLeasesOfACrash: a store that comes back from a crash says nothing until it
// has read what it holds, and then finds all of it: what was in memory, in tables
// and written since.
func TestLeasesOfACrash(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	for _, noFilter := range []bool{false, true} {
		clock, fs := storagetest.NewClock(epoch), crashdisk.New()
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		done := claim.Completion{Outcome: claim.Succeeded}.Summed()
		want := map[string]bool{}
		for i := range 300 {
			rec := claimHeld(t, s, fmt.Sprint(i))
			if i%3 == 0 {
				transition(t, s, claim.Complete, rec, &done)
			} else {
				want[rec.Key.EventID] = true
			}
			if rng.IntN(100) == 0 {
				flushAll(t, s)
			}
		}
		left := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(2) * 50, RNG: rng})
		s = mustOpen(t, Config{FS: left, Clock: clock.Now, NoFilter: noFilter})
		if _, err := s.Lapsed(t.Context(), storage.LapseStep{Limit: 1}); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("before it has read its leases: error %v, want %v", err, storage.ErrUnavailable)
		}
		want[claimHeld(t, s, "since").Key.EventID] = true
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.Run(ctx) }()
		for !s.isScanned() { // by Run, without a call that would wait for it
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

// TestScanMeetsWriters: what moves on while a scan is under way is not found as
// it was, and does not stay in the index.
func TestScanMeetsWriters(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), vfs.NewMem()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	completes, extends := claimHeld(t, s, "completes"), claimHeld(t, s, "extends")
	claimHeld(t, s, "stays")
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
	transition(t, s, claim.Complete, completes, &done)
	extended := transition(t, s, claim.Extend, extends, nil)
	s.mu.Lock()
	for _, x := range stale { // late, as the entries of a scan may be
		s.mu.leases.add(x)
	}
	s.mu.Unlock()
	if err := s.loadLeases(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantIndexed(t, s, 4) // two are stale
	clock.Set(completes.LeaseUntil.Std())
	if found := lapsedEvents(t, s); len(found) != 1 || !found["stays"] {
		t.Errorf("found %v", found)
	}
	wantIndexed(t, s, 2)
	clock.Set(extended.LeaseUntil.Std())
	if found := lapsedEvents(t, s); len(found) != 2 || !found["extends"] {
		t.Errorf("found %v", found)
	}
}

// TestLapsedRaces stops a step between finding a lease and reading its record,
// and lets something happen to it. What is answered is the record before or after,
// and putting it in doubt as it was then does nothing.
func TestLapsedRaces(t *testing.T) {
	t.Parallel()
	done := claim.Completion{Outcome: claim.Succeeded}.Summed()
	for _, c := range []struct {
		what string
		act  func(t *testing.T, s *Store, rec claim.Record)
	}{
		{"completed", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			transition(t, s, claim.Complete, rec, &done)
		}},
		{"released", func(t *testing.T, s *Store, rec claim.Record) { t.Helper(); transition(t, s, claim.Release, rec, nil) }},
		{"forgotten", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			swap(t, s, claim.NewSwap(claim.Forget, &rec, nil))
		}},
		{"put in doubt", func(t *testing.T, s *Store, rec claim.Record) {
			t.Helper()
			swap(t, s, claim.NewSwap(claim.PutInDoubt, &rec, nil))
		}},
	} {
		for _, inMemory := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, in memory %t", c.what, inMemory), func(t *testing.T) {
				t.Parallel()
				clock := storagetest.NewClock(epoch)
				s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
				rec := claimHeld(t, s, "a")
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
						t.Errorf("put in doubt all the same: %+v, %v", found, err)
					}
				}
				s.cfg.hooks.lapsedFound = nil
				if found := lapsedEvents(t, s); len(found) != 0 {
					t.Errorf("still found: %v", found)
				}
				wantIndexed(t, s, 0)
			})
		}
	}
}

package sweep_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// embeddedFixture is a fixture on the embedded store and its registry, with a fake wall clock
// and a fake monotonic clock.
type embeddedFixture struct {
	fixture
	*pebble.Store
	mono struct {
		sync.Mutex
		passed time.Duration
	}
}

func (e *embeddedFixture) advanceBothClocks(d time.Duration) {
	e.clock.Advance(d)
	e.mono.Lock()
	defer e.mono.Unlock()
	e.mono.passed += d
}

func openEmbedded(t *testing.T, fs vfs.FS) *embeddedFixture {
	t.Helper()
	e := &embeddedFixture{fixture: fixture{clock: storagetest.NewClock(storagetest.Start)}}
	s, err := pebble.Open(pebble.Config{
		Dir: t.TempDir(), FS: fs, Clock: e.clock.Now, SweepGrace: grace, MemTableBytes: 4 << 20, LogSegmentBytes: 4 << 20,
		FreeClaimsMin: 1, FreeBodiesMin: 1, // free disk space is not under test
		Monotonic: func() time.Duration {
			e.mono.Lock()
			defer e.mono.Unlock()
			return e.mono.passed
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	e.Store, e.store, e.registry = s, s, &crashingRegistry{Registry: s.Registry(), callsLeft: -1}
	return e
}

func TestSweepOfAnExpiredBurstLeavesNoRecordsOrIndexEntries(t *testing.T) {
	t.Parallel()
	burst, fs := 1_200, vfs.FS(vfs.NewMem()) // enough that the store flushes at the end of the sweep
	if soak() {
		burst, fs = 300_000, nil
	}
	e := openEmbedded(t, fs)
	due := e.insertClaims(t, "burst-", burst)
	e.advanceBothClocks(due.Sub(claim.FromTime(e.clock.Now())) - time.Second)
	e.insertClaims(t, "young-", 100)
	before, err := e.Stats(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	e.advanceBothClocks(time.Second)
	s := e.newSweeper(t)
	start := time.Now()
	done, err := s.RunOnce(t.Context())
	took := time.Since(start)
	if err != nil || done.Deleted != int64(burst) || !done.Complete {
		t.Fatalf("RunOnce = %+v, %v; want a complete pass that deletes the whole burst", done, err)
	}
	if got := e.tally(t); got.Keys != 100 {
		t.Fatalf("counts = %+v, want only the 100 young keys", got)
	}
	after, err := e.Stats(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d keys in %v, %.0f/s; disk %d MiB, then %d MiB", burst, took, float64(burst)/took.Seconds(), before.DiskBytes>>20, after.DiskBytes>>20)
	if before.RecordsEstimate != int64(burst)+100 || after.RecordsEstimate != 100 {
		t.Errorf("estimated records = %d before and %d after, want the burst plus 100, then 100", before.RecordsEstimate, after.RecordsEstimate)
	}
	e.advanceBothClocks(2*retention + grace)
	if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 100 {
		t.Fatalf("RunOnce after the young keys expired = %+v, %v; want 100 deleted", done, err)
	}
	if got := e.tally(t); got != (storage.Counts{}) {
		t.Errorf("counts = %+v, want zero", got)
	}
	if c := s.Counters(); c.Lag != 0 || c.Backlog != 0 || c.Deleted != int64(burst)+100 {
		t.Errorf("counters = %+v, want no lag, no backlog and every key deleted", c)
	}
	// Index entries disappear with the flush that the end of the sweep requested.
	// After it, a pass no longer scans the burst's entries.
	deadline := time.Now().Add(time.Minute)
	for {
		again, err := s.RunOnce(t.Context())
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("RunOnce = %+v, %v; want the index entries gone within a minute", again, err)
		}
		if again.Looked <= 100 {
			break
		}
	}
}

// tally counts the stored records of tenant 1.
func (e *embeddedFixture) tally(t *testing.T) (sum storage.Counts) {
	t.Helper()
	step := storage.TenantStep{Tenant: 1, Limit: storage.TenantStepMax}
	for {
		got, err := e.Tally(t.Context(), step)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range got.Counts {
			sum = sum.Plus(c)
		}
		if step.Cursor = got.Cursor; step.Cursor == nil {
			return sum
		}
	}
}

// The wall clock is ten years ahead for five seconds. Sweeping resumes once it is correct again.
func TestClockJumpAheadDeletesAndRegrantsNothing(t *testing.T) {
	t.Parallel()
	const years = 10 * 365 * 24 * time.Hour
	e := openEmbedded(t, vfs.NewMem())
	e.insertClaims(t, "a", 50)
	s := e.newSweeper(t)
	if _, err := s.RunOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	e.clock.Advance(years)
	for range 5 {
		e.advanceBothClocks(time.Second)
		if done, err := s.RunOnce(t.Context()); !errors.Is(err, storage.ErrClockSuspect) || done.Deleted != 0 {
			t.Fatalf("RunOnce = %+v, %v; want ErrClockSuspect and nothing deleted", done, err)
		}
		if _, err := s.Preview(t.Context()); !errors.Is(err, storage.ErrClockSuspect) {
			t.Fatalf("Preview = %v, want ErrClockSuspect", err)
		}
		for i := range 50 {
			req := request(fmt.Sprint("a", i), 2)
			if d, _, err := decideClaim(t.Context(), e.store, &req); err == nil && d == claim.Granted {
				t.Fatalf("a%d is granted again", i)
			}
		}
	}
	if c := s.Counters(); !c.ClockSuspect {
		t.Errorf("counters = %+v, want ClockSuspect", c)
	}
	if st := e.status(t, s); st.Shards[0].State != sweep.ClockSuspect {
		t.Errorf("status = %+v, want shard 0 in state ClockSuspect", st)
	}
	e.clock.Advance(-years)
	e.advanceBothClocks(time.Second)
	if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 0 || e.tally(t).Keys != 50 {
		t.Fatalf("RunOnce after the clock returned = %+v, %v, counts = %+v; want all 50 keys kept", done, err, e.tally(t))
	}
	for range 6 { // small steps, so that none counts as a jump
		e.advanceBothClocks(30 * time.Minute)
	}
	if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 50 {
		t.Fatalf("RunOnce after expiry = %+v, %v; want 50 deleted", done, err)
	}
}

func TestPauseSurvivesARestart(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	dir := t.TempDir()
	open := func() (*sweep.Sweeper, *pebble.Store) {
		clock := storagetest.NewClock(storagetest.Start)
		store, err := pebble.Open(pebble.Config{Dir: dir, FS: fs, Clock: clock.Now, NoFilter: true, MemTableBytes: 4 << 20, LogSegmentBytes: 4 << 20})
		if err != nil {
			t.Fatal(err)
		}
		s, err := sweep.New(sweep.Config{
			Store: store, Registry: store.Registry(), Owner: "me", Clock: clock.Now,
			Pause: func(ctx context.Context, _ time.Duration) error { return ctx.Err() },
		})
		if err != nil {
			t.Fatal(err)
		}
		return s, store
	}
	s, store := open()
	paused, err := s.Pause(t.Context(), registry.AuditEntry{Actor: "me", Reason: "why not"})
	if err != nil {
		t.Fatal(err)
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
	s, store = open()
	defer func() { _ = store.Close() }()
	st, err := s.Status(t.Context())
	if err != nil || st.Paused == nil || *st.Paused != *paused {
		t.Fatalf("Status after the restart = %+v, %v; want the same pause", st, err)
	}
	if _, err := s.RunOnce(t.Context()); !errors.Is(err, sweep.ErrPaused) {
		t.Fatalf("RunOnce = %v, want ErrPaused", err)
	}
}

package sweep_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestNewNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := sweep.New(sweep.Config{Owner: "two words", Period: time.Millisecond, Window: time.Millisecond})
	if err == nil {
		t.Fatal("New accepted an invalid config")
	}
	for _, want := range []string{"Store", "Registry", "Clock", "Pause is", "Owner", "Period", "Window"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not name %s", err, want)
		}
	}
}

// The sweep deletes a record once it is due, a grace period after its expiry. A pass scans each of
// the store's 3 shards in steps. insertClaims returns the time at which its records are due.

func TestRunOnceDeletesExactlyTheDueKeysAndReportsThem(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	due := w.insertClaims(t, "old", 1234)
	w.setClock(due - 1)
	w.insertClaims(t, "young", 10)
	s := w.newSweeper(t)
	if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 0 || !done.Complete {
		t.Fatalf("RunOnce just before the keys are due = %+v, %v; want a complete pass that deletes nothing", done, err)
	}
	w.setClock(due)
	if p, err := s.Preview(t.Context()); err != nil || p.Due != 1234 || !p.Complete || p.OldestDue != due.Add(-grace) {
		t.Fatalf("Preview = %+v, %v; want 1234 due and their expiry time", p, err)
	}
	if n := w.countKeys(t); n != 1244 {
		t.Fatalf("%d keys after Preview, want all 1244", n)
	}
	done, err := s.RunOnce(t.Context())
	if err != nil || done.Deleted != 1234 || done.Shards != 3 || !done.Complete {
		t.Fatalf("RunOnce = %+v, %v; want 1234 deleted in a complete pass over 3 shards", done, err)
	}
	if n := w.countKeys(t); n != 10 {
		t.Fatalf("%d keys are left, want the 10 young ones", n)
	}
	// Each shard reports its deletions in total (Deleted) and in its last pass (Run).
	st := w.status(t, s)
	var deleted, run int64
	for _, shard := range st.Shards {
		deleted, run = deleted+shard.Deleted, run+shard.Run
		if shard.State != sweep.Idle || shard.Lag != 0 || shard.CursorAge != 0 || shard.Done < due || shard.OldestDue != 0 {
			t.Errorf("shard status = %+v, want idle and up to date", shard)
		}
	}
	if c := s.Counters(); deleted != 1234 || run != 1234 || c.Deleted != 1234 || c.Lag != 0 || c.Paused || c.ClockSuspect {
		t.Errorf("deleted %d in total and %d in the last passes, counters %+v; want 1234 each and no lag", deleted, run, c)
	}
}

func TestNoServerSweepsAShardAgainWithinThePeriod(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	due := w.insertClaims(t, "a", 50)
	steps := 0
	counted := storagetest.NewFaulty(w.store, func(_ context.Context, c storagetest.Call) storagetest.Fault {
		if c.Method == storagetest.SweepStep {
			steps++
		}
		return storagetest.Fault{}
	})
	w.store = counted
	first, second := w.newSweeper(t, withOwner("first")), w.newSweeper(t, withOwner("second"))
	pass := func(s *sweep.Sweeper) int { // one pass of Run
		steps = 0
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		runPass(ctx, t, s, cancel, w)
		return steps
	}
	w.setClock(due)
	if n := pass(first); n != 3 {
		t.Fatalf("the first pass took %d steps, want 1 for each of 3 shards", n)
	}
	if n := pass(second); n != 0 {
		t.Fatalf("another server swept the shards again at once: %d steps", n)
	}
	w.clock.Advance(sweep.PeriodDefault)
	if n := pass(second); n != 3 {
		t.Fatalf("the pass after the period took %d steps, want 3", n)
	}
}

// runPass runs one pass of Run, and cancels it at the first wait between passes.
func runPass(ctx context.Context, t *testing.T, s *sweep.Sweeper, cancel func(), w *fixture) {
	t.Helper()
	w.onWait = func(d time.Duration) {
		if d == sweep.PeriodDefault {
			w.clock.Advance(-d) // undo that wait
			cancel()
		}
	}
	if err := s.Run(ctx); err != nil {
		t.Fatal(err)
	}
	w.onWait = nil
}

// The pause also applies to servers that start later, and the status shows the growing lag.
func TestPauseAppliesToAllServersAndIsAudited(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	s := w.newSweeper(t)
	if _, err := s.RunOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	due := w.insertClaims(t, "a", 100)
	w.setClock(due.Add(time.Hour))
	why := registry.AuditEntry{Actor: "key-1", Reason: "a restore goes on", RequestID: "r1"}
	first, err := s.Pause(t.Context(), why)
	if err != nil || first.Actor != "key-1" || first.Reason != why.Reason || first.Since != due.Add(time.Hour) {
		t.Fatalf("Pause = %+v, %v; want the actor, the reason and the current time", first, err)
	}
	w.clock.Advance(time.Minute)
	if again, err := s.Pause(t.Context(), registry.AuditEntry{Actor: "key-2"}); err != nil || *again != *first {
		t.Fatalf("second Pause = %+v, %v; want the first pause unchanged", again, err)
	}
	other := w.newSweeper(t, withOwner("other"))
	if done, err := other.RunOnce(t.Context()); !errors.Is(err, sweep.ErrPaused) || done.Deleted != 0 || done.Complete {
		t.Fatalf("RunOnce on another server = %+v, %v; want ErrPaused and nothing deleted", done, err)
	}
	if c := other.Counters(); !c.Paused || c.Lag < time.Hour {
		t.Errorf("counters = %+v, want paused with a lag of at least 1h", c)
	}
	st := w.status(t, other)
	if st.Paused == nil || *st.Paused != *first || st.Shards[0].State != sweep.Paused || st.Shards[0].Lag < time.Hour {
		t.Errorf("status = %+v, want paused with a lag of at least 1h", st)
	}
	if p, err := other.Preview(t.Context()); err != nil || p.Due != 100 {
		t.Errorf("Preview while paused = %+v, %v; want 100 due", p, err)
	}
	for range 2 { // twice: the second changes nothing
		if err := other.Resume(t.Context(), registry.AuditEntry{Actor: "key-2"}); err != nil {
			t.Fatal(err)
		}
	}
	if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 100 {
		t.Fatalf("RunOnce after Resume = %+v, %v; want 100 deleted", done, err)
	}
	page, err := w.registry.Audit(t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: 10})
	if err != nil || len(page.Entries) != 2 || page.Entries[1].Action != "sweep.pause" || page.Entries[0].Action != "sweep.resume" || page.Entries[1].Reason != why.Reason {
		t.Errorf("audit log = %+v, %v; want one resume and one pause with its reason", page.Entries, err)
	}
}

func TestPauseStopsARunningPassAndResumeContinuesIt(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	due := w.insertClaims(t, "a", 2600)
	w.setClock(due)
	w.serverBusy = true // 100 rows a second
	s := w.newSweeper(t)
	from := w.clock.Now()
	var paused time.Time
	w.onWait = func(time.Duration) {
		if paused.IsZero() && w.clock.Now().Sub(from) > 7*time.Second {
			paused = w.clock.Now()
			if _, err := s.Pause(t.Context(), registry.AuditEntry{Actor: "a"}); err != nil {
				t.Error(err)
			}
		}
	}
	done, err := s.RunOnce(t.Context())
	// The pause starts after about 7 s and takes effect within 6 s. At 100 rows a second, that is under 1,500 rows.
	if !errors.Is(err, sweep.ErrPaused) || done.Deleted == 0 || done.Deleted >= 1500 {
		t.Fatalf("RunOnce = %+v, %v; want ErrPaused after 1 to 1499 deletions", done, err)
	}
	if took := w.clock.Now().Sub(paused); took > 6*time.Second {
		t.Errorf("the pass stopped %v after the pause, want at most 6s", took)
	}
	hasSavedCursor := false
	for _, shard := range w.status(t, s).Shards {
		hasSavedCursor = hasSavedCursor || shard.CursorAge > 0 && shard.OldestDue > 0 && shard.Owner == ""
	}
	if !hasSavedCursor {
		t.Error("no shard shows an interrupted pass with a saved cursor")
	}
	if err := s.Resume(t.Context(), registry.AuditEntry{Actor: "a"}); err != nil {
		t.Fatal(err)
	}
	w.serverBusy = false
	rest, err := s.RunOnce(t.Context())
	if err != nil || rest.Deleted+done.Deleted != 2600 {
		t.Fatalf("deleted %d before and %d after the pause, error %v; want 2600 in total", done.Deleted, rest.Deleted, err)
	}
	if rest.Looked != rest.Deleted {
		t.Errorf("resumed pass = %+v, want it to scan only the rows that it deleted", rest)
	}
}

// The minimum rate is 100 rows per second, so 3,000 rows take 30 s.
func TestBusyServerSweepsAtTheMinimumRate(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.setClock(w.insertClaims(t, "a", 3000))
	w.serverBusy = true
	from := w.clock.Now()
	done, err := w.newSweeper(t).RunOnce(t.Context())
	if took := w.clock.Now().Sub(from); err != nil || done.Deleted != 3000 || took < 25*time.Second || took > 35*time.Second {
		t.Fatalf("RunOnce = %+v in %v, error %v; want 3000 deleted in about 30s", done, took, err)
	}
}

// The first eight waits overrun by 300 ms each.
func TestLaterStepsMakeUpForWaitsThatOverrun(t *testing.T) {
	t.Parallel()
	const keys, claimRate = 6000, 1000
	w := newFixture(t)
	w.setClock(w.insertClaims(t, "a", keys))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	from, waits := w.clock.Now(), 0
	var took time.Duration
	w.onWait = func(d time.Duration) {
		if waits++; d == sweep.PeriodDefault {
			took = w.clock.Now().Sub(from) - d
			cancel()
		} else if waits <= 8 {
			w.clock.Advance(300 * time.Millisecond)
		}
	}
	if err := w.newSweeper(t, func(c *sweep.Config) { c.ClaimRate = func() float64 { return claimRate } }).Run(ctx); err != nil {
		t.Fatal(err)
	}
	if rate := keys / took.Seconds(); w.countKeys(t) != 0 || rate < 1.5*claimRate {
		t.Errorf("%d keys are left after a sweep at %.0f per second, want 0 at 1.5 times the claim rate", w.countKeys(t), rate)
	}
}

func TestConcurrentSweepersDeleteEachDueKeyOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	due := w.insertClaims(t, "old", 1500)
	w.setClock(due - 1)
	w.insertClaims(t, "young", 100)
	w.setClock(due)
	const sweepers = 3
	var wg sync.WaitGroup
	var done [sweepers]sweep.Once
	var errs [sweepers]error
	for i := range sweepers {
		c := w.config("same") // one owner name, so that all hold the lease at once
		c.Pause = func(ctx context.Context, _ time.Duration) error { return ctx.Err() }
		s, err := sweep.New(c)
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() { done[i], errs[i] = s.RunOnce(t.Context()) })
	}
	wg.Wait()
	deleted := int64(0)
	for _, d := range done {
		deleted += d.Deleted
	}
	if err := errors.Join(errs[:]...); err != nil || deleted != 1500 || w.countKeys(t) != 100 {
		t.Fatalf("%d deleted, %d left, error %v; want 1500 and 100", deleted, w.countKeys(t), err)
	}
}

func TestShardOfAnotherServerIsSkippedUntilItsLeaseExpires(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.setClock(w.insertClaims(t, "a", 300))
	if _, held, err := w.registry.Lease(t.Context(), "sweep/1", "dead", 30*time.Second); err != nil || !held {
		t.Fatalf("Lease = %v, %v; want it held", held, err)
	}
	s := w.newSweeper(t)
	first, err := s.RunOnce(t.Context())
	if err != nil || first.Held != 1 || first.Shards != 2 || first.Deleted == 0 || first.Deleted == 300 {
		t.Fatalf("RunOnce = %+v, %v; want 2 shards swept and 1 skipped", first, err)
	}
	if st := w.status(t, s).Shards[1]; st.State != sweep.Running || st.Owner != "dead" {
		t.Errorf("shard 1 = %+v, want it running on the other server", st)
	}
	w.clock.Advance(30 * time.Second)
	if second, err := s.RunOnce(t.Context()); err != nil || second.Held != 0 || first.Deleted+second.Deleted != 300 {
		t.Fatalf("RunOnce after the lease expired = %+v, %v; want the remaining keys deleted", second, err)
	}
}

// The first server crashes after each possible number of registry calls.
func TestAnotherServerFinishesTheSweepAfterACrash(t *testing.T) {
	t.Parallel()
	const keys = 700
	finished := false
	for calls := 1; !finished; calls++ {
		w := newFixture(t)
		due := w.insertClaims(t, "old", keys)
		w.setClock(due - 1)
		w.insertClaims(t, "young", 20)
		w.setClock(due)
		// A busy server takes the smallest steps, and the long waits make it save its cursor after each.
		w.serverBusy = true
		w.onWait = func(time.Duration) { w.clock.Advance(5 * time.Second) }
		w.registry.failAfterCalls(calls)
		first, err := w.newSweeper(t, withOwner("dies")).RunOnce(t.Context())
		if finished = err == nil; finished {
			break
		}
		w.registry.failAfterCalls(-1)
		w.serverBusy, w.onWait = false, nil
		w.clock.Advance(time.Minute) // the crashed server's lease expires
		second, err := w.newSweeper(t, withOwner("lives")).RunOnce(t.Context())
		if err != nil || first.Deleted+second.Deleted != keys || w.countKeys(t) != 20 {
			t.Fatalf("crash after %d calls: passes %+v and %+v, error %v, %d keys left; want 700 deleted and 20 left", calls, first, second, err, w.countKeys(t))
		}
		if calls > 100 {
			t.Fatal("the pass needs more than 100 registry calls")
		}
	}
}

// A persistent error appears in the shard's status, until a later pass succeeds.
func TestFailedStepIsRetriedOrLeftForTheNextPass(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		err        error
		times      int  // how many steps fail
		abortsPass bool // the first error ends the whole pass
		state      sweep.State
		deleted    int64
	}{
		"unavailable, once":   {storage.ErrUnavailable, 1, false, sweep.Idle, 90},
		"a reply is lost":     {storage.ErrUnknown, 2, false, sweep.Idle, 90},
		"unavailable, always": {storage.ErrUnavailable, 1 << 20, false, sweep.Failing, 0},
		"damaged":             {storage.ErrDamaged, 1 << 20, false, sweep.Failing, 0},
		"a clock that jumped": {storage.ErrClockSuspect, 1 << 20, true, sweep.ClockSuspect, 0},
		"closed":              {storage.ErrClosed, 1 << 20, true, sweep.Failing, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.setClock(w.insertClaims(t, "a", 90))
			failuresLeft, failedSteps := row.times, 0
			w.store = storagetest.NewFaulty(w.store, func(_ context.Context, c storagetest.Call) storagetest.Fault {
				if c.Method != storagetest.SweepStep || failuresLeft == 0 {
					return storagetest.Fault{}
				}
				failuresLeft--
				failedSteps++
				return storagetest.Fault{Before: row.err}
			})
			s := w.newSweeper(t)
			from := w.clock.Now()
			done, err := s.RunOnce(t.Context())
			if done.Deleted != row.deleted || (err == nil) != (row.deleted > 0) || err != nil && !errors.Is(err, row.err) {
				t.Fatalf("RunOnce = %+v, %v; want %d deleted, and the injected error only if that is 0", done, err, row.deleted)
			}
			if row.abortsPass && failedSteps != 1 {
				t.Errorf("%d steps failed, want the pass to stop after 1", failedSteps)
			}
			if errors.Is(row.err, storage.ErrUnavailable) && w.clock.Now().Sub(from) < time.Second {
				t.Error("the retry did not back off for at least 1s")
			}
			states := map[sweep.State]bool{}
			for _, shard := range w.status(t, s).Shards {
				states[shard.State] = true
				if (shard.Error != "") != (shard.State == sweep.Failing || shard.State == sweep.ClockSuspect) {
					t.Errorf("shard = %+v, want an error exactly in the states Failing and ClockSuspect", shard)
				}
			}
			if !states[row.state] {
				t.Errorf("states %v, want %v", states, row.state)
			}
			failuresLeft = 0
			if again, err := s.RunOnce(t.Context()); err != nil || done.Deleted+again.Deleted != 90 || w.status(t, s).Shards[0].Error != "" {
				t.Fatalf("RunOnce after recovery = %+v, %v; want the rest deleted and the error cleared", again, err)
			}
		})
	}
}

// Such progress can come from another version, or predate a restore of the store.
func TestUnusableSavedProgressRestartsThePass(t *testing.T) {
	t.Parallel()
	for _, doc := range []string{"not JSON", `{"cursor":"AAAA","done_us":7}`, `{"cursor":7}`, `[]`} {
		w := newFixture(t)
		w.setClock(w.insertClaims(t, "a", 60))
		for shard := range 3 {
			w.saveProgress(t, shard, []byte(doc))
		}
		w.runPassAfter(t, 0)
		w.wantKeys(t, 0, doc)
	}
}

func TestRunStopsWhenTheStoreClosesOrTheContextIsCanceled(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	s := w.newSweeper(t)
	if err := w.store.Close(); err != nil {
		t.Fatal(err)
	}
	if err := s.Run(t.Context()); !errors.Is(err, storage.ErrClosed) {
		t.Fatalf("Run on a closed store = %v, want ErrClosed", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := newFixture(t).newSweeper(t).Run(ctx); err != nil {
		t.Fatalf("Run with a canceled context = %v, want nil", err)
	}
}

func TestDecisionsAreTheSameWhenTheSweepIsOffForDays(t *testing.T) {
	t.Parallel()
	swept, unswept := newFixture(t), newFixture(t)
	s := swept.newSweeper(t)
	for day := range 5 {
		for i := range 20 {
			for name, w := range map[string]*fixture{"swept": swept, "unswept": unswept} {
				req := request(string(rune('a'+i)), byte(day+1))
				if got := w.claim(t, &req); got != claim.Granted {
					t.Fatalf("%s: day %d: decision = %s, want Granted", name, day, got)
				}
				dup := request(string(rune('a'+i)), 100)
				if got := w.claim(t, &dup); got != claim.HeldByOther {
					t.Fatalf("%s: day %d: decision for a duplicate = %s, want HeldByOther", name, day, got)
				}
			}
		}
		swept.clock.Advance(24 * time.Hour)
		unswept.clock.Advance(24 * time.Hour)
		if _, err := s.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if swept.countKeys(t) != 0 || unswept.countKeys(t) != 20 {
		t.Fatalf("%d keys with the sweep and %d without, want 0 and 20", swept.countKeys(t), unswept.countKeys(t))
	}
	if done, err := unswept.newSweeper(t).RunOnce(t.Context()); err != nil || done.Deleted != 20 {
		t.Fatalf("first sweep after 5 days = %+v, %v; want 20 deleted", done, err)
	}
}

package sweep_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// A pass over a shard starts at the head of its expiry index, or resumes at the expiry
// time that the previous pass reached.

// passCountingStore is a store that counts both kinds of pass and can interfere with steps.
type passCountingStore struct {
	storage.Store
	headPasses, resumedPasses int
	headErr                   error // fails the steps of passes from the head
	locked                    bool  // steps find what is due and delete nothing
}

func (r *passCountingStore) Sweep(ctx context.Context, s storage.Sweep) (storage.Swept, error) {
	switch {
	case s.Cursor != nil:
	case s.After == 0:
		r.headPasses++
	default:
		r.resumedPasses++
	}
	if s.After == 0 && r.headErr != nil {
		return storage.Swept{}, r.headErr
	}
	s.DryRun = r.locked
	return r.Store.Sweep(ctx, s)
}

// fixtureAfterFirstPass returns a fixture whose three shards have had their first pass.
func fixtureAfterFirstPass(t *testing.T) (*fixture, *passCountingStore) {
	t.Helper()
	w := newFixture(t)
	r := &passCountingStore{Store: w.store}
	w.store = r
	if w.runPassAfter(t, 0); r.headPasses != 3 {
		t.Fatalf("%d first passes from the head, want 3", r.headPasses)
	}
	r.headPasses = 0
	return w, r
}

// runPassAfter advances the clock by d, then runs one background pass on a new server.
func (w *fixture) runPassAfter(t *testing.T, d time.Duration) {
	t.Helper()
	w.clock.Advance(d)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	runPass(ctx, t, w.newSweeper(t, withOwner(fmt.Sprint("server-", w.clock.Now().UnixMicro()))), cancel, w)
}

func (w *fixture) wantKeys(t *testing.T, want int, when string) {
	t.Helper()
	if got := w.countKeys(t); got != want {
		t.Fatalf("%s: %d keys, want %d", when, got, want)
	}
}

// importOverdueClaims replaces the records with claims that were due long ago, as an import does.
// They lie before the resume point, so only a pass from the head finds them. It takes a new in-memory
// store, because that store's clock never goes back.
func (w *fixture) importOverdueClaims(t *testing.T, n int) {
	t.Helper()
	w.clock.Advance(-10 * retention)
	w.store.(*passCountingStore).Store = storagetest.NewModel(w.clock.Now, grace)
	w.insertClaims(t, "behind", n)
	w.clock.Advance(10 * retention)
}

func TestLaterPassesResumeInsteadOfStartingAtTheHead(t *testing.T) {
	t.Parallel()
	w, r := fixtureAfterFirstPass(t)
	for i := range 10 {
		w.insertClaims(t, fmt.Sprint(i, "-"), 400)
		w.runPassAfter(t, time.Hour)
	}
	w.runPassAfter(t, retention+grace)
	// Each of the 3 shards had 11 passes.
	if w.wantKeys(t, 0, "after all expired"); r.headPasses != 0 || r.resumedPasses != 33 {
		t.Errorf("%d passes from the head and %d resumed, want 0 and 33", r.headPasses, r.resumedPasses)
	}
}

// A write can make a record sweepable after the passes have moved beyond its old expiry. Two of the
// records do not expire until then, because the HOLD policy puts them in doubt when their leases end.
func TestResumedPassFindsRecordsThatAWriteMadeSweepable(t *testing.T) {
	t.Parallel()
	w, r := fixtureAfterFirstPass(t)
	reqs := []claim.Request{request("resolved", 1), request("completed late", 1), request("shortened", 1)}
	reqs[0].Policy.Hold, reqs[1].Policy.Hold, reqs[2].Policy.Retention = true, true, 100*retention
	found, err := w.store.InsertOrGet(t.Context(), reqs)
	if err != nil {
		t.Fatal(err)
	}
	w.runPassAfter(t, 3*retention)
	w.wantKeys(t, 3, "before the writes")
	late := &found[1].Record
	if _, err := w.store.Transition(t.Context(), []claim.Transition{{
		Kind: claim.Complete, Key: late.Key, Attempt: late.AttemptID, Fence: late.Fence, Completion: &claim.Completion{Outcome: claim.Succeeded},
	}}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.store.Replace(t.Context(), []claim.Swap{
		claim.NewSwap(claim.ResolveRetry, &found[0].Record, nil), claim.NewRetain(&found[2].Record, time.Second, time.Second),
	}); err != nil {
		t.Fatal(err)
	}
	w.runPassAfter(t, sweep.PeriodDefault)
	w.runPassAfter(t, retention)
	if w.wantKeys(t, 0, "after the writes"); r.headPasses != 0 {
		t.Errorf("%d passes from the head, want 0", r.headPasses)
	}
}

func TestNextPassReturnsToLockedRecords(t *testing.T) {
	t.Parallel()
	w, r := fixtureAfterFirstPass(t)
	w.insertClaims(t, "a", 500)
	r.locked = true
	w.runPassAfter(t, 2*retention)
	w.runPassAfter(t, retention)
	w.wantKeys(t, 500, "while locked")
	r.locked = false
	w.runPassAfter(t, sweep.PeriodDefault)
	if w.wantKeys(t, 0, "once unlocked"); r.headPasses != 0 {
		t.Errorf("%d passes from the head, want 0", r.headPasses)
	}
}

func TestDailyHeadPassFindsRecordsBehindTheResumePoint(t *testing.T) {
	t.Parallel()
	w, r := fixtureAfterFirstPass(t)
	w.importOverdueClaims(t, 60)
	w.runPassAfter(t, 23*time.Hour)
	w.wantKeys(t, 60, "before a day is over")
	w.clock.Advance(time.Hour)
	for want := 1; want <= 4; want++ {
		if w.runPassAfter(t, sweep.PeriodDefault); r.headPasses != min(want, 3) {
			t.Fatalf("%d passes from the head in %d periods, want one shard per period", r.headPasses, want)
		}
	}
	w.wantKeys(t, 0, "after a day")
}

func TestRunOnceStartsAtTheHead(t *testing.T) {
	t.Parallel()
	w, _ := fixtureAfterFirstPass(t)
	w.importOverdueClaims(t, 60)
	if done, err := w.newSweeper(t).RunOnce(t.Context()); err != nil || done.Deleted != 60 {
		t.Errorf("RunOnce = %+v, %v; want all 60 imported records deleted", done, err)
	}
}

func TestPassesFollowAClockThatSteppedBack(t *testing.T) {
	t.Parallel()
	w, _ := fixtureAfterFirstPass(t)
	saved, err := w.registry.Leases(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.importOverdueClaims(t, 60)
	w.clock.Advance(-5 * retention)
	w.registry.Registry = storagetest.NewRegistryModel(w.clock.Now) // follows the clock, as a database does
	for shard, l := range saved.Leases {
		w.saveProgress(t, shard, l.Cursor)
	}
	w.runPassAfter(t, 0)
	w.wantKeys(t, 0, "after the step")
}

// A pass over many tombstones may time out.
func TestFailingHeadPassDoesNotBlockResumedPasses(t *testing.T) {
	t.Parallel()
	w, r := fixtureAfterFirstPass(t)
	w.importOverdueClaims(t, 10)
	w.insertClaims(t, "a", 60)
	r.headErr = storage.ErrUnavailable
	w.clock.Advance(24 * time.Hour)
	for range 4 {
		w.runPassAfter(t, sweep.PeriodDefault)
	}
	w.wantKeys(t, 10, "while passes from the head fail")
	r.headErr = nil
	w.clock.Advance(time.Hour)
	for range 3 {
		w.runPassAfter(t, sweep.PeriodDefault)
	}
	w.wantKeys(t, 0, "an hour later")
}

// Stored progress may have no start point, between passes or within one.
func TestProgressWithoutAStartPointSkipsNoRecord(t *testing.T) {
	t.Parallel()
	for _, midPass := range []bool{false, true} {
		w, _ := fixtureAfterFirstPass(t)
		w.importOverdueClaims(t, 60)
		for shard := range 3 {
			old := map[string]any{"began_us": claim.FromTime(storagetest.Start), "done_us": claim.FromTime(storagetest.Start)}
			if midPass {
				swept, err := w.store.Sweep(t.Context(), storage.Sweep{Shard: shard, Limit: 5, After: 1})
				if old["cursor"] = swept.Cursor; err != nil || swept.Cursor == nil {
					t.Fatalf("Sweep = %+v, %v; want a cursor", swept, err)
				}
			}
			doc, err := json.Marshal(old)
			if err != nil {
				t.Fatal(err)
			}
			w.saveProgress(t, shard, doc)
		}
		if midPass { // some land before the saved cursors
			w.importOverdueClaims(t, 60)
			w.runPassAfter(t, sweep.PeriodDefault)
		}
		w.runPassAfter(t, sweep.PeriodDefault)
		w.wantKeys(t, 0, fmt.Sprint("progress saved in mid-pass: ", midPass))
	}
}

func (w *fixture) saveProgress(t *testing.T, shard int, doc []byte) {
	t.Helper()
	name := fmt.Sprint("sweep/", shard)
	l, _, err := w.registry.Lease(t.Context(), name, "old", time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.registry.SaveCursor(t.Context(), name, l.Fence, doc); err != nil {
		t.Fatal(err)
	}
	if err := w.registry.Unlease(t.Context(), name, l.Fence); err != nil {
		t.Fatal(err)
	}
}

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

// recorded is a store that counts passes from the head and can interfere with steps.
type recorded struct {
	storage.Store
	heads, resumed int
	headErr        error // fails the steps of passes from the head
	locked         bool  // steps find what is due and delete nothing
}

func (r *recorded) Sweep(ctx context.Context, s storage.Sweep) (storage.Swept, error) {
	switch {
	case s.Cursor != nil:
	case s.After == 0:
		r.heads++
	default:
		r.resumed++
	}
	if s.After == 0 && r.headErr != nil {
		return storage.Swept{}, r.headErr
	}
	s.DryRun = r.locked
	return r.Store.Sweep(ctx, s)
}

// resuming is a world whose three shards have had their first pass.
func resuming(t *testing.T) (*world, *recorded) {
	t.Helper()
	w := newWorld(t)
	r := &recorded{Store: w.store}
	w.store = r
	if w.passAfter(t, 0); r.heads != 3 {
		t.Fatalf("%d first passes from the head", r.heads)
	}
	r.heads = 0
	return w, r
}

// passAfter lets time go by, and has a newly started server make one background pass.
func (w *world) passAfter(t *testing.T, d time.Duration) {
	t.Helper()
	w.clock.Advance(d)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	runPass(ctx, t, w.sweeper(t, owner(fmt.Sprint("server-", w.clock.Now().UnixMicro()))), cancel, w)
}

func (w *world) wantKeys(t *testing.T, want int, when string) {
	t.Helper()
	if got := w.keys(t); got != want {
		t.Fatalf("%s: %d keys, want %d", when, got, want)
	}
}

// fillBehind replaces the records with claims that were due long ago, as an import
// does. The model's clock never goes back, so it takes a new model.
func (w *world) fillBehind(t *testing.T, n int) {
	t.Helper()
	w.clock.Advance(-10 * retention)
	w.store.(*recorded).Store = storagetest.NewModel(w.clock.Now, grace)
	w.fill(t, "behind", n)
	w.clock.Advance(10 * retention)
}

func TestPassesResume(t *testing.T) {
	t.Parallel()
	w, r := resuming(t)
	for i := range 10 {
		w.fill(t, fmt.Sprint(i, "-"), 400)
		w.passAfter(t, time.Hour)
	}
	w.passAfter(t, retention+grace)
	if w.wantKeys(t, 0, "after all expired"); r.heads != 0 || r.resumed != 33 {
		t.Errorf("%d passes from the head and %d resumed, want 0 and 33", r.heads, r.resumed)
	}
}

// TestWritesMoveRecordsAheadOfThePasses: no pass from the head is needed for a
// record that a write makes sweepable after passes have gone by its expiry.
func TestWritesMoveRecordsAheadOfThePasses(t *testing.T) {
	t.Parallel()
	w, r := resuming(t)
	reqs := []claim.Request{request("resolved", 1), request("completed late", 1), request("shortened", 1)}
	reqs[0].Policy.Hold, reqs[1].Policy.Hold, reqs[2].Policy.Retention = true, true, 100*retention
	found, err := w.store.InsertOrGet(t.Context(), reqs)
	if err != nil {
		t.Fatal(err)
	}
	w.passAfter(t, 3*retention)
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
	w.passAfter(t, sweep.PeriodDefault)
	w.passAfter(t, retention)
	if w.wantKeys(t, 0, "after the writes"); r.heads != 0 {
		t.Errorf("%d passes from the head", r.heads)
	}
}

func TestNextPassReturnsToLockedRecords(t *testing.T) {
	t.Parallel()
	w, r := resuming(t)
	w.fill(t, "a", 500)
	r.locked = true
	w.passAfter(t, 2*retention)
	w.passAfter(t, retention)
	w.wantKeys(t, 500, "while locked")
	r.locked = false
	w.passAfter(t, sweep.PeriodDefault)
	if w.wantKeys(t, 0, "once unlocked"); r.heads != 0 {
		t.Errorf("%d passes from the head", r.heads)
	}
}

func TestDailyPassFindsRecordsBehindTheOthers(t *testing.T) {
	t.Parallel()
	w, r := resuming(t)
	w.fillBehind(t, 60)
	w.passAfter(t, 23*time.Hour)
	w.wantKeys(t, 60, "before a day is over")
	w.clock.Advance(time.Hour)
	for want := 1; want <= 4; want++ {
		if w.passAfter(t, sweep.PeriodDefault); r.heads != min(want, 3) {
			t.Fatalf("%d passes from the head in %d periods, want one shard per period", r.heads, want)
		}
	}
	w.wantKeys(t, 0, "after a day")
}

func TestRunOnceStartsAtTheHead(t *testing.T) {
	t.Parallel()
	w, _ := resuming(t)
	w.fillBehind(t, 60)
	if done, err := w.sweeper(t).RunOnce(t.Context()); err != nil || done.Deleted != 60 {
		t.Errorf("%+v, %v", done, err)
	}
}

func TestPassesFollowAClockThatSteppedBack(t *testing.T) {
	t.Parallel()
	w, _ := resuming(t)
	saved, err := w.registry.Leases(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.fillBehind(t, 60)
	w.clock.Advance(-5 * retention)
	w.registry.Registry = storagetest.NewRegistryModel(w.clock.Now) // follows the clock, as a database does
	for shard, l := range saved.Leases {
		w.saveProgress(t, shard, l.Cursor)
	}
	w.passAfter(t, 0)
	w.wantKeys(t, 0, "after the step")
}

// TestFailingHeadPassBlocksNothing: a pass over many tombstones may time out.
func TestFailingHeadPassBlocksNothing(t *testing.T) {
	t.Parallel()
	w, r := resuming(t)
	w.fillBehind(t, 10)
	w.fill(t, "a", 60)
	r.headErr = storage.ErrUnavailable
	w.clock.Advance(24 * time.Hour)
	for range 4 {
		w.passAfter(t, sweep.PeriodDefault)
	}
	w.wantKeys(t, 10, "while passes from the head fail")
	r.headErr = nil
	w.clock.Advance(time.Hour)
	for range 3 {
		w.passAfter(t, sweep.PeriodDefault)
	}
	w.wantKeys(t, 0, "an hour later")
}

// TestProgressOfThePreviousRelease: its servers drop the fields that they do not
// know, between passes or within one.
func TestProgressOfThePreviousRelease(t *testing.T) {
	t.Parallel()
	for _, within := range []bool{false, true} {
		w, _ := resuming(t)
		w.fillBehind(t, 60)
		for shard := range 3 {
			old := map[string]any{"began_us": claim.FromTime(storagetest.Start), "done_us": claim.FromTime(storagetest.Start)}
			if within {
				swept, err := w.store.Sweep(t.Context(), storage.Sweep{Shard: shard, Limit: 5, After: 1})
				if old["cursor"] = swept.Cursor; err != nil || swept.Cursor == nil {
					t.Fatalf("%+v, %v", swept, err)
				}
			}
			doc, err := json.Marshal(old)
			if err != nil {
				t.Fatal(err)
			}
			w.saveProgress(t, shard, doc)
		}
		if within { // some land before the saved cursors
			w.fillBehind(t, 60)
			w.passAfter(t, sweep.PeriodDefault)
		}
		w.passAfter(t, sweep.PeriodDefault)
		w.wantKeys(t, 0, fmt.Sprint("within a pass: ", within))
	}
}

func (w *world) saveProgress(t *testing.T, shard int, doc []byte) {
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

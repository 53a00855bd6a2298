package shift_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/shift"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// A Shift is one server's lease on a shard of background work. The lease stores a cursor, from
// which the next owner continues. Prolong renews the lease, or takes it again if it is free.
func TestShardLeaseIsExclusiveAndPassesOnItsCursor(t *testing.T) {
	t.Parallel()
	ctx, clock := t.Context(), storagetest.NewClock(storagetest.Start)
	reg := storagetest.NewRegistryModel(clock.Now)
	begin := func(owner string) (*shift.Shift, string) {
		s, cursor, err := shift.Begin(ctx, reg, "work/0", owner)
		if err != nil {
			t.Fatal(err)
		}
		return s, string(cursor)
	}
	a, cursor := begin("a")
	if a == nil || cursor != "" {
		t.Fatalf("first owner: cursor %q, want the lease with an empty cursor", cursor)
	}
	if b, _ := begin("b"); b != nil {
		t.Fatal("b acquired the lease while a held it")
	}
	if held, err := a.Save(ctx, []byte("1")); err != nil || !held {
		t.Fatalf("Save by the owner = %v, %v; want true, nil", held, err)
	}
	clock.Advance(shift.LeaseTTL) // a stalls until its lease expires
	b, cursor := begin("b")
	if b == nil || cursor != "1" {
		t.Fatalf("takeover: cursor %q, want the lease with the cursor that a saved", cursor)
	}
	if kept, err := a.Prolong(ctx); err != nil || kept.Held {
		t.Errorf("Prolong after the takeover = %+v, %v; want not held", kept, err)
	}
	if held, err := a.Save(ctx, []byte("9")); err != nil || held {
		t.Errorf("Save after the takeover: error %v, want not held and no error", err)
	}
	// End saves the cursor and frees the lease, even with a canceled context.
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if err := b.End(canceled, []byte("2")); err != nil {
		t.Fatal(err)
	}
	kept, err := a.Prolong(ctx) // the lease is free, and b has moved the cursor
	if err != nil || !kept.Held || !kept.Moved || string(kept.Cursor) != "2" {
		t.Errorf("Prolong of a free lease = %+v, %v; want held, and moved to cursor 2", kept, err)
	}
	if kept, err = a.Prolong(ctx); err != nil || !kept.Held || kept.Moved {
		t.Errorf("second Prolong = %+v, %v; want held and not moved", kept, err)
	}
	all, err := reg.Leases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	// Sort indexes the leases by shard. Taken reports whether another owner than the given one holds a lease.
	l := shift.Sort(all.Leases, 2, func(n int) string { return map[int]string{0: "none", 1: "work/0"}[n] })
	if l[0].Owner != "" || !shift.Taken(&l[1], "b", all.Now) || shift.Taken(&l[1], "a", all.Now) || shift.Taken(&l[1], "b", l[1].Until) {
		t.Errorf("leases = %+v, want shard 0 free and shard 1 held by a until it expires", l)
	}
}

// failingApplier fails its first calls with err, and counts the calls for each change ID.
type failingApplier struct {
	fails int
	err   error
	ids   map[registry.ID]int
}

func (a *failingApplier) Apply(_ context.Context, c registry.Change) (registry.Applied, error) {
	a.ids[c.ID]++
	if a.fails--; a.fails >= 0 {
		return registry.Applied{}, a.err
	}
	return registry.Applied{}, nil
}

// Apply retries an unknown outcome or an unavailable store, up to five tries. It does not retry a conflict.
func TestApplyRetriesTransientErrorsWithTheSameChangeID(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fails, tries int
		err          error
		wantSuccess  bool
	}{
		{fails: 0, tries: 1, wantSuccess: true},
		{fails: 4, tries: 5, err: storage.ErrUnknown, wantSuccess: true},
		{fails: 2, tries: 3, err: storage.ErrUnavailable, wantSuccess: true},
		{fails: 9, tries: 5, err: storage.ErrUnknown},
		{fails: 9, tries: 1, err: registry.ErrConflict},
	} {
		a := &failingApplier{fails: c.fails, err: c.err, ids: map[registry.ID]int{}}
		id := registry.NewID()
		_, err := shift.Apply(t.Context(), a, func(context.Context, time.Duration) error { return nil }, registry.Change{ID: id})
		if (err == nil) != c.wantSuccess || !c.wantSuccess && !errors.Is(err, c.err) || a.ids[id] != c.tries || len(a.ids) != 1 {
			t.Errorf("case %+v: got error %v, tries by change ID %v", c, err, a.ids)
		}
	}
}

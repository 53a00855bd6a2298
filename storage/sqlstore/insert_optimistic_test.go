package sqlstore_test

import (
	"slices"
	"testing"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
)

// TestFreshDisappoints: a batch that was taken for fresh and is not is answered
// by what is stored and grants the rest, in two trips; those behind it are not
// taken for fresh, and need one.
func TestFreshDisappoints(t *testing.T) {
	t.Parallel()
	l := newLane(t, sqlstore.Postgres)
	now := claim.FromTime(l.clock.Now())
	fresh := sqlstore.Words("insert_fresh", sqlstore.Postgres)
	for name, c := range map[string]struct {
		prepare step
		change  func(*claim.Request) // of the second request, which is of the first key
		want    claim.AttemptID      // of what is found of it
		trips   int
	}{
		"all fresh":          {steps(), func(*claim.Request) {}, attemptID(2), 1},
		"a key is taken":     {claimed(), func(*claim.Request) {}, attemptID(1), 2},
		"its own resend":     {claimed(), func(r *claim.Request) { r.Attempt = attemptID(1) }, attemptID(1), 2},
		"an event in time":   {steps(), func(r *claim.Request) { r.EventTime, r.InsertBefore = now-1, now+1 }, attemptID(2), 1},
		"an event too old":   {steps(), func(r *claim.Request) { r.EventTime, r.InsertBefore = now-1, now }, claim.AttemptID{}, 2},
		"the end of a limit": {steps(), func(r *claim.Request) { r.InsertBefore = now }, claim.AttemptID{}, 2},
	} {
		if err := emptied(t.Context(), l.url); err != nil {
			t.Fatal(err)
		}
		c.prepare(t.Context(), t, l.direct, l.clock)
		s := l.patient.(*sqlstore.Store) //nolint:forcetypeassert // a lane has no others
		s.Trust(true)
		l.proxy.Reset()
		reqs := freshRequests(2)
		c.change(&reqs[1])
		for i, f := range mustFind(t, s.InsertOrGet, reqs) {
			want := attemptID(2)
			if i == 1 {
				want = c.want
			}
			if f.Record.AttemptID != want || f.Now != now {
				t.Errorf("%s: item %d is %+v, want attempt %v", name, i, f, want)
			}
		}
		if got := l.proxy.Trips(); got != c.trips {
			t.Errorf("%s: %d trips, want %d", name, got, c.trips)
		}
		l.proxy.Reset()
		mustFind(t, s.InsertOrGet, freshRequests(3))
		again := l.proxy.Count(func(trip mitm.Trip) bool { return slices.Contains(trip.SQL, fresh) })
		if want := 2 - c.trips; again != want {
			t.Errorf("%s: the next batch was taken for fresh %d times, want %d", name, again, want)
		}
	}
}

// TestFreshHasABound: below it a batch is never taken for fresh, and one trip.
func TestFreshHasABound(t *testing.T) {
	t.Parallel()
	l := newLane(t, sqlstore.Postgres)
	fresh := sqlstore.Words("insert_fresh", sqlstore.Postgres)
	for _, c := range []struct{ size, fresh int }{{sqlstore.FreshMin - 1, 0}, {sqlstore.FreshMin, 1}} {
		if err := emptied(t.Context(), l.url); err != nil {
			t.Fatal(err)
		}
		l.proxy.Reset()
		mustFind(t, l.patient.InsertOrGet, freshRequests(1)[:c.size])
		got := l.proxy.Count(func(trip mitm.Trip) bool { return slices.Contains(trip.SQL, fresh) })
		if got != c.fresh || l.proxy.Trips() != 1 {
			t.Errorf("%d claims: %d of %d trips with the statement, want %d of 1", c.size, got, l.proxy.Trips(), c.fresh)
		}
	}
}

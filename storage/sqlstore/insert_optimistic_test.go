package sqlstore_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest"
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
		s := l.patient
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

// PostgreSQL logs the key of a unique violation, and no erasure reaches that log.
func TestDuplicatesStayOutOfTheDatabaseLog(t *testing.T) {
	t.Parallel()
	server := testdb.Private(t, pgtest.Config{})
	ctx, url := t.Context(), server.URL()
	if err := migrated(ctx, url); err != nil {
		t.Fatal(err)
	}
	s := open(t, url, storagetest.NewClock(storagetest.Start), claim.SweepGrace, func(*sqlstore.Config) {})
	reqs := freshRequests(1)
	for i := range reqs {
		reqs[i].Key.Tenant, reqs[i].Key.EventID = 1, fmt.Sprint("private-", i)
	}
	mixed := slices.Clone(reqs)
	mixed[0].Key.Consumer = "another"
	for _, batch := range [][]claim.Request{reqs[:1], reqs[:1], reqs[:2], reqs, reqs, mixed} {
		s.Trust(true)
		mustFind(t, s.InsertOrGet, batch)
	}
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(ctx, "SELECT 'logged'::INT8"); err == nil {
		t.Error("the control statement did not fail")
	}
	log, err := server.Log()
	if err := errors.Join(err, conn.Close(ctx)); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(log), `"logged"`) || strings.Contains(string(log), "private-") {
		t.Errorf("the log must have the control error and no event ID:\n%s", log)
	}
}

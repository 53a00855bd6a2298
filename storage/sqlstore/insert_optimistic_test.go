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

// An optimistic insert assumes that all its keys are new. If one is not, the store needs a second
// round trip to return the stored record and grant the rest. Its next batch is then not optimistic.
func TestFailedOptimisticInsertFallsBackAndBacksOff(t *testing.T) {
	t.Parallel()
	l := newFaultFixture(t, sqlstore.Postgres)
	now := claim.FromTime(l.clock.Now())
	optimisticSQL := sqlstore.StatementSQL("insert_fresh", sqlstore.Postgres)
	for name, c := range map[string]struct {
		prepare setupStep
		change  func(*claim.Request) // changes the second request, whose key prepare may claim
		want    claim.AttemptID      // the attempt that then owns that key; zero if the store's time has reached InsertBefore
		trips   int                  // round trips: 1 if the optimistic insert succeeds, and 2 if it fails
	}{
		"all keys are new":        {inSequence(), func(*claim.Request) {}, attemptID(2), 1},
		"a key is taken":          {claimStep(), func(*claim.Request) {}, attemptID(1), 2},
		"its own resend":          {claimStep(), func(r *claim.Request) { r.Attempt = attemptID(1) }, attemptID(1), 2},
		"an event in time":        {inSequence(), func(r *claim.Request) { r.EventTime, r.InsertBefore = now-1, now+1 }, attemptID(2), 1},
		"an event too old":        {inSequence(), func(r *claim.Request) { r.EventTime, r.InsertBefore = now-1, now }, claim.AttemptID{}, 2},
		"InsertBefore is reached": {inSequence(), func(r *claim.Request) { r.InsertBefore = now }, claim.AttemptID{}, 2},
	} {
		if err := deleteAllRows(t.Context(), l.url); err != nil {
			t.Fatal(err)
		}
		c.prepare(t.Context(), t, l.direct, l.clock)
		s := l.proxied
		s.SetOptimistic(true)
		l.proxy.Reset()
		reqs := optimisticRequests(2)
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
		mustFind(t, s.InsertOrGet, optimisticRequests(3))
		again := l.proxy.Count(func(trip mitm.Trip) bool { return slices.Contains(trip.SQL, optimisticSQL) })
		if want := 2 - c.trips; again != want {
			t.Errorf("%s: the next batch made %d optimistic inserts, want %d", name, again, want)
		}
	}
}

func TestSmallBatchIsNotInsertedOptimistically(t *testing.T) {
	t.Parallel()
	l := newFaultFixture(t, sqlstore.Postgres)
	optimisticSQL := sqlstore.StatementSQL("insert_fresh", sqlstore.Postgres)
	for _, c := range []struct{ size, wantOptimistic int }{{sqlstore.OptimisticBatchMin - 1, 0}, {sqlstore.OptimisticBatchMin, 1}} {
		if err := deleteAllRows(t.Context(), l.url); err != nil {
			t.Fatal(err)
		}
		l.proxy.Reset()
		mustFind(t, l.proxied.InsertOrGet, optimisticRequests(1)[:c.size])
		got := l.proxy.Count(func(trip mitm.Trip) bool { return slices.Contains(trip.SQL, optimisticSQL) })
		if got != c.wantOptimistic || l.proxy.Trips() != 1 {
			t.Errorf("%d claims: %d of %d trips were optimistic, want %d of 1", c.size, got, l.proxy.Trips(), c.wantOptimistic)
		}
	}
}

// PostgreSQL logs the key of a unique violation, and no erasure reaches that log.
func TestDuplicatesStayOutOfTheDatabaseLog(t *testing.T) {
	t.Parallel()
	server := testdb.Private(t, pgtest.Config{})
	ctx, url := t.Context(), server.URL()
	if err := migrateUp(ctx, url); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, url, storagetest.NewClock(storagetest.Start), claim.SweepGrace, func(*sqlstore.Config) {})
	reqs := optimisticRequests(1)
	for i := range reqs {
		reqs[i].Key.Tenant, reqs[i].Key.EventID = 1, fmt.Sprint("private-", i)
	}
	mixed := slices.Clone(reqs)
	mixed[0].Key.Consumer = "another"
	for _, batch := range [][]claim.Request{reqs[:1], reqs[:1], reqs[:2], reqs, reqs, mixed} {
		s.SetOptimistic(true)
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

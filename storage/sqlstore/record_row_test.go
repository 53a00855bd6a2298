package sqlstore_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/transfer"
)

// rowChecks rejects a row whose derived columns disagree with its record, or which omits a column
// that the statements for its state read.
const rowChecks = `
CREATE FUNCTION tenant_of(key BYTEA) RETURNS INT8 IMMUTABLE LANGUAGE SQL RETURN (
  SELECT sum((get_byte(key, i) & 127)::INT8 << 7 * i) - 1
  FROM generate_series(0, (SELECT min(j) FROM generate_series(0, length(key) - 1) AS j WHERE get_byte(key, j) < 128)) AS i);
ALTER TABLE claim_records
  ADD CHECK (lease_tenant IS NOT DISTINCT FROM CASE WHEN state = 1 THEN tenant_of(key) END),
  ADD CHECK (ends_in_doubt = (state = 1 AND (hold OR (coalesce(attempt, 1) >= attempts_max) IS TRUE) OR state IN (1, 2) AND step_state IS NOT NULL)),
  ADD CHECK (state IN (4, 5) OR (claimed_at, hold_until, hold_max, redelivery_window, retention) IS NOT NULL),
  ADD CHECK (CASE WHEN state = 4 THEN outcome IS NOT NULL ELSE (outcome, result_info) IS NULL END),
  ADD CHECK (state = 4 OR step_state IS NOT NULL OR (result, spilled) IS NULL)`

// checkedSchemas have rowChecks.
var checkedSchemas = schemaPool{create: func(ctx context.Context) (string, error) {
	url, err := schemas.create(ctx)
	if err != nil {
		return "", err
	}
	if err := migrateUp(ctx, url); err != nil {
		return "", err
	}
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return "", err
	}
	_, err = conn.Exec(ctx, rowChecks)
	return url, errors.Join(err, conn.Close(ctx))
}}

const oneDay = 24 * time.Hour

var usualPolicy = claim.Policy{Window: oneDay, Retention: 2 * oneDay, HoldMax: oneDay, ResultBytesMax: 256 << 10}

// completeEachWay completes events under the consumers "one", "batch" and "recorded", which take
// different statements. It returns the records as the store reads them.
func completeEachWay(t *testing.T, s storage.Store, clock *storagetest.Clock, change func(*claim.Request)) []claim.Record {
	t.Helper()
	clock.Set(storagetest.Start.Add(time.Microsecond))
	result := claim.Completion{Outcome: claim.Succeeded, Body: []byte("done")}.Summed()
	var keys []claim.Key
	for _, way := range []struct {
		consumer string
		events   int
		record   *claim.Completion
	}{{"one", 1, nil}, {"batch", sqlstore.OptimisticBatchMin, nil}, {"recorded", 2, &result}} {
		var reqs []claim.Request
		for i := range way.events {
			k := claim.Key{Tenant: 1 << 40, Consumer: way.consumer, EventID: fmt.Sprint(i)}
			r := claim.Request{Key: k, Attempt: attemptID(1), InsertBefore: claim.Never, Lease: time.Minute, Policy: usualPolicy, Record: way.record}
			change(&r)
			reqs, keys = append(reqs, r), append(keys, k)
		}
		var ts []claim.Transition
		for _, f := range mustFind(t, s.InsertOrGet, reqs) {
			ts = append(ts, claim.Transition{Kind: claim.Complete, Key: f.Record.Key, Attempt: attemptID(1), Fence: f.Record.Fence, Completion: &result})
		}
		if clock.Advance(time.Second); way.record == nil {
			mustFind(t, s.Transition, ts)
		}
	}
	records, err := recordsOf(s.Get(t.Context(), keys))
	mustSucceed(t, err)
	return records
}

// copyOf imports records into a new store, and returns its URL and the records as it reads them.
func copyOf(t *testing.T, clock *storagetest.Clock, records []claim.Record) (string, []claim.Record) {
	t.Helper()
	url := checkedSchemas.clean(t)
	target := sqlstore.CopyStore{Store: openStore(t, url, clock, time.Hour, nil)}
	mustSucceed(t, target.Import(t.Context(), &transfer.Batch{Records: records}, nil, []byte("mark")))
	var keys []claim.Key
	for i := range records {
		keys = append(keys, records[i].Key)
	}
	copied, err := recordsOf(target.Get(t.Context(), keys))
	mustSucceed(t, err)
	return url, copied
}

func wantEqualRecords(t *testing.T, what string, got, want []claim.Record) {
	t.Helper()
	for i := range want {
		if !reflect.DeepEqual(got[i], want[i]) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", what, got[i], want[i])
		}
	}
}

func TestUsualCompletedRecordOmitsItsOptionalColumns(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	url, clock := checkedSchemas.clean(t), storagetest.NewClock(storagetest.Start)
	records := completeEachWay(t, openStore(t, url, clock, time.Hour, nil), clock, func(*claim.Request) {})
	copyURL, _ := copyOf(t, clock, records)
	for name, url := range map[string]string{"source": url, "copy": copyURL} {
		db := newSQLSession(t, url)
		for _, column := range []string{
			"claimed_at", "granted_at", "hold_until", "event_time", "lease_tenant", "attempt", "attempts_max", "result_bytes_max",
			"redelivery_window", "retention", "hold_max", "takeover", "digests", "result_info", "progress",
		} {
			if n := db.queryInt("SELECT count(*) FROM claim_records WHERE " + column + " IS NULL"); n != int64(len(records)) {
				t.Errorf("%s: %s is NULL in %d of %d rows", name, column, n, len(records))
			}
		}
	}
}

func TestUnusualPoliciesReadBackExactly(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	const tick = time.Microsecond
	for name, change := range map[string]func(*claim.Request){
		"usual":                       func(*claim.Request) {},
		"window":                      func(r *claim.Request) { r.Policy.Window -= tick },
		"window with its retention":   func(r *claim.Request) { r.Policy.Window, r.Policy.Retention = 400*oneDay+tick, 800*oneDay+2*tick },
		"retention":                   func(r *claim.Request) { r.Policy.Retention += tick },
		"hold limit":                  func(r *claim.Request) { r.Policy.HoldMax -= tick },
		"lease beyond the hold limit": func(r *claim.Request) { r.Policy.HoldMax = r.Lease - tick },
		"hold":                        withHoldPolicy,
		"one attempt":                 func(r *claim.Request) { r.Policy.AttemptsMax = 1 },
		"most attempts":               func(r *claim.Request) { r.Policy.AttemptsMax = math.MaxUint32 },
		"result limit":                func(r *claim.Request) { r.Policy.ResultBytesMax++ },
		"no results":                  func(r *claim.Request) { r.Policy.ResultBytesMax = 0 },
		"event time":                  func(r *claim.Request) { r.EventTime = 1 },
		"one event of a batch": func(r *claim.Request) {
			if r.Key.EventID == "1" {
				r.EventTime, r.Policy = 1, claim.Policy{Window: time.Hour, Retention: time.Hour, HoldMax: time.Hour, AttemptsMax: 1}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clock := storagetest.NewClock(storagetest.Start)
			want := completeEachWay(t, storagetest.NewModel(clock.Now, time.Hour), clock, change)
			clock = storagetest.NewClock(storagetest.Start)
			wantEqualRecords(t, "source", completeEachWay(t, openStore(t, checkedSchemas.clean(t), clock, time.Hour, nil), clock, change), want)
			_, copied := copyOf(t, clock, want)
			wantEqualRecords(t, "copy", copied, want)
		})
	}
}

// Each time differs by a microsecond from the value that NULL would stand for. The records are
// copied, both completed and in progress, and the latter are then completed.
func TestUnusualTimesReadBackExactly(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	clock := storagetest.NewClock(storagetest.Start)
	usual := completeEachWay(t, storagetest.NewModel(clock.Now, time.Hour), clock, func(*claim.Request) {})[0]
	var completed, open []claim.Record
	var ts []claim.Transition
	for name, change := range map[string]func(*claim.Record){
		"fence":       func(r *claim.Record) { r.Fence++ },
		"first claim": func(r *claim.Record) { r.ClaimedAt-- },
		"grant":       func(r *claim.Record) { r.GrantedAt++ },
		"hold":        func(r *claim.Record) { r.HoldUntil++ },
		// A float64 cannot tell these two apart.
		"fence after the year 2255": func(r *claim.Record) { r.ClaimedAt, r.Fence = 1<<53, 1<<53+1 },
	} {
		r := usual
		r.Key.EventID, r.EndedAt = name, claim.FromTime(clock.Now())
		change(&r)
		completed = append(completed, r)
		ts = append(ts, claim.Transition{Kind: claim.Complete, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Completion: r.Completion})
		r.State, r.Version, r.EndedAt, r.Completion = claim.InProgress, r.Version-1, 0, nil
		open = append(open, r)
	}
	_, copied := copyOf(t, clock, completed)
	wantEqualRecords(t, "copied when completed", copied, completed)
	for _, batch := range []int{1, len(ts)} {
		url, copied := copyOf(t, clock, open)
		wantEqualRecords(t, "copied in progress", copied, open)
		newSQLSession(t, url).run("DELETE FROM registry_notes") // the copy's mark
		s := openStore(t, url, clock, time.Hour, nil)
		for i := 0; i < len(ts); i += batch {
			got, err := recordsOf(s.Transition(t.Context(), ts[i:i+batch]))
			mustSucceed(t, err)
			wantEqualRecords(t, fmt.Sprint("completed in batches of ", batch), got, completed[i:i+batch])
		}
	}
}

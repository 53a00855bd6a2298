package sqlstore

import (
	"context"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// Tally implements storage.Store. Each call (a step) counts one page of a tenant's records.
func (s *Store) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	if err := step.Check("tally"); err != nil {
		return storage.Tallied{}, err
	}
	if err := s.enter(ctx); err != nil {
		return storage.Tallied{}, err
	}
	defer s.leave()
	// A record's state depends on whether it or its lease has expired, so read the clock first.
	now, err := s.readClock(ctx)
	if err != nil {
		return storage.Tallied{}, err
	}
	out := storage.Tallied{Now: now, Counts: map[string]storage.Counts{}}
	if step.Unfinished {
		err = s.tallyUnfinished(ctx, step, &out)
	} else {
		err = s.tallyAll(ctx, step, &out)
	}
	if err != nil {
		return storage.Tallied{}, err
	}
	return out, nil
}

// tallyAll counts records in every state. It reads one key range from each of several shards. If a
// range reaches its row limit, counting stops there, and the cursor resumes after that range's last
// row.
func (s *Store) tallyAll(ctx context.Context, step storage.TenantStep, out *storage.Tallied) error {
	parts, err := spans(tallyCursor, step)
	if err != nil {
		return err
	}
	return s.execScan(ctx, s.sweeps, func() []query {
		clear(out.Counts) // discard the counts of a failed try
		out.Records, out.Cursor = nil, cursorAfterShard(tallyCursor, parts[len(parts)-1].shard, step.Tenant)
		stopped := false
		queries := make([]query, len(parts))
		for i := range parts {
			queries[i] = parts[i].tally(out, &stopped)
		}
		return queries
	})
}

// tally counts the span's records, unless an earlier span has stopped at its limit.
func (s *span) tally(out *storage.Tallied, stopped *bool) query {
	left := s.limit
	return query{
		sql:  sqlTally,
		args: []any{s.shard, claimrow.Key(s.after), tenantEnd(s.after.Tenant), int64(s.limit)},
		row: func(r row) error {
			if *stopped {
				return nil
			}
			if out.Records == nil {
				out.Records = make([]storage.TalliedRecord, 0, s.limit)
			}
			var rec claim.Record
			out.Add(&rec, r.tallied(&rec))
			if left--; left == 0 {
				out.Cursor, *stopped = cursorAfterKey(tallyCursor, s.shard, rec.Key), true
			}
			return r.end()
		},
	}
}

// tallied reads a row of queries/tally.sql into rec, and returns the record's size.
func (r *row) tallied(rec *claim.Record) int64 {
	rec.Key, rec.State, rec.Policy.Hold = r.key(), claim.State(r.int2()), r.bool()
	rec.Attempt, rec.Policy.AttemptsMax = uint32(orUsual(r, r.int8, 1)), uint32(r.int8())
	rec.Fence = claim.Fence(r.int8())
	rec.ClaimedAt, rec.LeaseUntil, rec.ExpiresAt = orUsual(r, r.time, claim.Time(rec.Fence)), r.time(), r.time()
	rec.Digests = r.digests()
	var c claim.Completion
	outOfLine, _, ok := claimrow.ParseInfo(&c, r.value())
	if r.bad = r.bad || !ok; rec.State == claim.Completed {
		rec.Completion = &c
	}
	inline := r.int8()
	rec.Progress = r.bytes()
	setStepState(rec, r.int2())
	if spilled := r.int8(); rec.StepState != claim.NoSteps {
		outOfLine = spilled
	}
	return codec.RecordBytes(rec, outOfLine+inline)
}

// tallyUnfinished counts only the records that are leased or in doubt, which have partial indexes.
// Every step counts one page of the records in doubt. The first step also counts all leased
// records.
func (s *Store) tallyUnfinished(ctx context.Context, step storage.TenantStep, out *storage.Tallied) error {
	at, err := decodeCursor(unfinishedCursor, step.Cursor)
	if err != nil || len(step.Cursor) > 0 && at.key.Tenant != step.Tenant {
		return storage.ErrCursor
	}
	if s.readsHistory() {
		out.Lag = tallyLag
	}
	last, doubts := claim.Key{Tenant: step.Tenant, Consumer: at.key.Consumer, EventID: at.key.EventID}, int64(0)
	inDoubt := query{
		sql: sqlTallyInDoubt, args: []any{claimrow.Key(last), tenantEnd(step.Tenant), int64(step.Limit)},
		row: func(r row) error {
			last = r.key()
			out.AddInDoubt(last.Consumer, 1, r.time())
			doubts++
			return r.end()
		},
	}
	leases := query{
		sql: sqlTallyLeases, args: []any{int64(step.Tenant), timestamp(out.Now.Add(-out.Lag))},
		row: func(r row) error {
			k := r.key()
			out.AddLive(&k, r.int8())
			out.AddInDoubt(k.Consumer, r.int8(), r.time())
			return r.end()
		},
	}
	skipsGap := s.dialect == Cockroach && len(step.Cursor) == 0
	if skipsGap {
		leases.args = append(leases.args, s.currentGap(ctx, monitoredLeases, out.Now).args()...)
	}
	err = s.execHistorical(ctx, tallyLag, func() []query {
		clear(out.Counts) // discard the counts of a failed try
		clear(out.InDoubtSince)
		if doubts = 0; len(step.Cursor) > 0 {
			return []query{inDoubt}
		}
		return []query{leases, inDoubt} // in this order, a lease that is put in doubt meanwhile is not missed
	})
	if skipsGap && err == nil {
		// Servers count every active tenant regularly, which keeps this gap current for its lists.
		s.currentGap(ctx, regrantLeases(step.Tenant), out.Now)
	}
	if doubts >= int64(step.Limit) {
		out.Cursor = cursorPos{key: last}.encode(unfinishedCursor)
	}
	return err
}

package sqlstore

import (
	"context"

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
	rec, left := claim.Record{Key: s.after}, s.limit
	return query{
		sql:  sqlTally,
		args: []any{s.shard, int64(s.after.Tenant), s.after.Consumer, s.after.EventID, int64(s.limit), int64(codec.RecordBytesFixed)},
		row: func(r row) error {
			if *stopped {
				return nil
			}
			if out.Records == nil {
				out.Records = make([]storage.TalliedRecord, 0, s.limit)
			}
			consumer, eventID := r.value(), r.value()
			if string(consumer) != rec.Key.Consumer {
				rec.Key.Consumer = string(consumer)
			}
			rec.State, rec.Policy.Hold = claim.State(r.int2()), r.bool()
			rec.Attempt, rec.Policy.AttemptsMax = uint32(r.int8()), uint32(r.int8())
			rec.ClaimedAt, rec.LeaseUntil, rec.ExpiresAt = r.time(), r.time(), r.time()
			out.Add(&rec, r.int8())
			if left--; left == 0 {
				rec.Key.EventID = string(eventID)
				out.Cursor, *stopped = cursorAfterKey(tallyCursor, s.shard, rec.Key), true
			}
			return r.end()
		},
	}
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
	last, doubts := claim.Key{Tenant: step.Tenant}, int64(0)
	inDoubt := query{
		sql: sqlTallyInDoubt, args: []any{int64(step.Tenant), at.key.Consumer, at.key.EventID, int64(step.Limit)},
		row: func(r row) error {
			last.Consumer, last.EventID = r.text(), r.text()
			n := r.int8()
			out.AddInDoubt(last.Consumer, n, r.time())
			doubts += n
			return r.end()
		},
	}
	leases := query{
		sql: sqlTallyLeases, args: []any{int64(step.Tenant), timestamp(out.Now.Add(-out.Lag))},
		row: func(r row) error {
			consumer := r.text()
			out.Counts[consumer] = out.Counts[consumer].Plus(storage.Counts{Live: r.int8()})
			out.AddInDoubt(consumer, r.int8(), r.time())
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

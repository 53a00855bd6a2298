package sqlstore

import (
	"context"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// span is the part of one shard that a Tally or Purge step covers.
type span struct {
	shard int16
	after claim.Key // the zero key sorts before all others
	limit int
}

// spans divides a step among shards. A step that resumes inside a shard covers only that shard. A
// step that starts a shard splits its limit among all remaining shards, so a small tenant needs one
// step. For a large tenant, the shards after the first unfinished one are read again, which wastes
// less than one step per shard.
func spans(kind byte, step storage.TenantStep) ([]span, error) {
	at, err := decodeCursor(kind, step.Cursor)
	if err != nil {
		return nil, err
	}
	first := int16(at.expiry) // these cursors store the shard in the expiry field
	if len(step.Cursor) > 0 && at.key.Tenant != step.Tenant || first < 0 || first >= shards {
		return nil, storage.ErrCursor
	}
	if at.key.Consumer != "" || at.key.EventID != "" {
		return []span{{shard: first, after: at.key, limit: step.Limit}}, nil
	}
	each := max(1, step.Limit/int(shards-first))
	var out []span
	for shard := first; shard < shards && len(out) < step.Limit; shard++ {
		out = append(out, span{shard: shard, after: claim.Key{Tenant: step.Tenant}, limit: each})
	}
	return out, nil
}

// cursorAfterKey returns the cursor that resumes after k in a shard.
func cursorAfterKey(kind byte, shard int16, k claim.Key) []byte {
	return cursorPos{expiry: claim.Time(shard), key: k}.encode(kind)
}

// cursorAfterShard returns the cursor that starts the next shard, or nil after the last.
func cursorAfterShard(kind byte, shard int16, tenant claim.TenantID) []byte {
	if shard+1 >= shards {
		return nil
	}
	return cursorAfterKey(kind, shard+1, claim.Key{Tenant: tenant})
}

// Tally implements storage.Store.
func (s *Store) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	if err := step.Check("tally"); err != nil {
		return storage.Tallied{}, err
	}
	if err := s.enter(ctx); err != nil {
		return storage.Tallied{}, err
	}
	defer s.leave()
	// Effective states depend on the time, so read the clock first.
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

// sizedRecord is the part of a record that a tally needs.
type sizedRecord struct {
	claim.Record
	bytes int64
}

// tallyAll counts the step's spans, and stops after the first one that reaches its limit.
func (s *Store) tallyAll(ctx context.Context, step storage.TenantStep, out *storage.Tallied) error {
	parts, err := spans(tallyCursor, step)
	if err != nil {
		return err
	}
	var found [][]sizedRecord
	err = s.exec(ctx, s.sweeps, readsUnconfirmed, func(*txn) []query {
		found = make([][]sizedRecord, len(parts))
		queries := make([]query, len(parts))
		for i := range parts {
			queries[i] = parts[i].tally(&found[i])
		}
		return queries
	})
	if err != nil {
		return err
	}
	for i, records := range found {
		for n := range records {
			out.Add(&records[n].Record, records[n].bytes)
		}
		if len(records) >= parts[i].limit {
			out.Cursor = cursorAfterKey(tallyCursor, parts[i].shard, records[len(records)-1].Key)
			return nil
		}
	}
	out.Cursor = cursorAfterShard(tallyCursor, parts[len(parts)-1].shard, step.Tenant)
	return nil
}

func (p *span) tally(found *[]sizedRecord) query {
	return query{
		sql:  sqlTally,
		args: []any{p.shard, int64(p.after.Tenant), p.after.Consumer, p.after.EventID, int64(p.limit), int64(codec.RecordBytesFixed)},
		row: func(r row) error {
			var rec sizedRecord
			rec.Key = claim.Key{Tenant: p.after.Tenant, Consumer: r.text(), EventID: r.text()}
			rec.State, rec.Policy.Hold = claim.State(r.int2()), r.bool()
			rec.ClaimedAt, rec.LeaseUntil, rec.ExpiresAt, rec.bytes = r.time(), r.time(), r.time(), r.int8()
			*found = append(*found, rec)
			return r.end()
		},
	}
}

// tallyUnfinished counts from the partial indexes: all leases in the first step, and
// one page of the records in doubt in each.
func (s *Store) tallyUnfinished(ctx context.Context, step storage.TenantStep, out *storage.Tallied) error {
	at, err := decodeCursor(unfinishedCursor, step.Cursor)
	if err != nil || len(step.Cursor) > 0 && at.key.Tenant != step.Tenant {
		return storage.ErrCursor
	}
	last, doubts := claim.Key{Tenant: step.Tenant}, int64(0)
	inDoubt := query{
		sql: sqlTallyInDoubt, args: []any{int64(step.Tenant), at.key.Consumer, at.key.EventID, int64(step.Limit)},
		row: func(r row) error {
			last.Consumer, last.EventID = r.text(), r.text()
			n := r.int8()
			out.Counts[last.Consumer], doubts = out.Counts[last.Consumer].Plus(storage.Counts{InDoubt: n}), doubts+n
			return r.end()
		},
	}
	leases := query{
		sql: sqlTallyLeases, args: []any{int64(step.Tenant), timestamp(out.Now)},
		row: func(r row) error {
			consumer := r.text()
			out.Counts[consumer] = out.Counts[consumer].Plus(storage.Counts{Live: r.int8(), InDoubt: r.int8()})
			return r.end()
		},
	}
	err = s.exec(ctx, s.sweeps, readsUnconfirmed, func(*txn) []query {
		clear(out.Counts) // discard the previous try's counts
		if doubts = 0; len(step.Cursor) > 0 {
			return []query{inDoubt}
		}
		return []query{inDoubt, leases}
	})
	if doubts >= int64(step.Limit) {
		out.Cursor = cursorPos{key: last}.encode(unfinishedCursor)
	}
	return err
}

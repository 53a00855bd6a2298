package sqlstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Sweep implements storage.Store. It examines only records whose grace period has passed.
func (s *Store) Sweep(ctx context.Context, sw storage.Sweep) (storage.Swept, error) {
	if sw.Shard < 0 || sw.Shard >= shards {
		return storage.Swept{}, fmt.Errorf("sweep: shard %d does not exist; the shard count is %d", sw.Shard, shards)
	}
	if sw.Limit < 1 || sw.Limit > storage.SweepLimitMax {
		return storage.Swept{}, fmt.Errorf("sweep: limit %d must be between 1 and %d", sw.Limit, storage.SweepLimitMax)
	}
	after, err := decodePosition(sweepCursor, sw.Cursor)
	if err != nil {
		return storage.Swept{}, err
	}
	if after.expiry < sw.After {
		after = position{expiry: sw.After} // the zero key is before all keys
	}
	if err := s.enter(ctx); err != nil {
		return storage.Swept{}, err
	}
	defer s.leave()
	now, err := s.trustedNow(ctx)
	if err != nil {
		return storage.Swept{}, err
	}
	step := sweepStep{shard: int16(sw.Shard), limit: sw.Limit, after: after, cut: now.Add(-s.cfg.SweepGrace), out: storage.Swept{Now: now}}
	switch {
	case sw.DryRun:
		_, err = s.candidates(ctx, &step)
	case s.dialect == Postgres:
		err = s.sweepRange(ctx, &step)
	default:
		err = s.sweepKeys(ctx, &step)
	}
	if err != nil {
		return storage.Swept{}, err
	}
	return step.out, nil
}

// sweepStep is the range of the expiry index that a step covers, and its result.
type sweepStep struct {
	shard int16
	limit int
	after position
	cut   claim.Time // the latest expiry that is due
	out   storage.Swept
}

// args are the parameters of sqlSweepScan.
func (st *sweepStep) args() []any {
	k := &st.after.key
	return []any{st.shard, floor(st.cut), floor(st.after.expiry), int64(k.Tenant), k.Consumer, k.EventID, int64(st.limit)}
}

// oldest reads the earliest expiry whose grace has not passed.
func (st *sweepStep) oldest() query {
	return query{sql: sqlSweepOldest, args: []any{st.shard, floor(st.cut), floor(st.out.Now)}, row: func(r row) error {
		st.out.OldestExpired = r.time()
		return r.end()
	}}
}

// setCandidates records n candidates, and sets the cursor if they filled the step.
func (st *sweepStep) found(n int, first claim.Time, last position) {
	st.out.Looked, st.out.Due, st.out.OldestDue = n, n, first
	if n == st.limit {
		st.out.Cursor = last.encode(sweepCursor)
	}
}

func readPosition(r *row) position {
	return position{expiry: r.time(), key: claim.Key{Tenant: claim.TenantID(r.int8()), Consumer: r.text(), EventID: r.text()}}
}

// sweepRange finds and deletes in one PostgreSQL statement.
func (s *Store) sweepRange(ctx context.Context, st *sweepStep) error {
	del := query{sql: sqlSweepDelete, args: append(st.args(), floor(st.out.Now)), row: func(r row) error {
		due, deleted, first := r.int8(), r.int8(), r.time()
		st.found(int(due), first, readPosition(&r))
		st.out.Deleted = int(deleted)
		return r.end()
	}}
	return s.exec(ctx, s.sweeps, writesKeys, func(*txn) []query {
		st.out = storage.Swept{Now: st.out.Now}
		return []query{st.oldest(), del}
	})
}

// candidates reads the keys that are due. On CockroachDB it uses a historical read to avoid
// conflicts.
func (s *Store) candidates(ctx context.Context, st *sweepStep) (seen []position, err error) {
	scan := query{sql: sqlSweepScan, args: st.args(), row: func(r row) error {
		seen = append(seen, readPosition(&r))
		return r.end()
	}}
	trips := [][]query{{st.oldest(), scan}}
	switch {
	case s.dialect == Cockroach && s.cfg.Clock != nil:
		trips[0][1].sql.cockroach = scan.sql.postgres // a historical read would miss the rows that a test has just written
	case s.dialect == Cockroach:
		trips = [][]query{{st.oldest()}, {scan}} // AS OF SYSTEM TIME needs a separate transaction
	}
	for _, queries := range trips {
		err = s.exec(ctx, s.sweeps, peeks, func(*txn) []query { seen = seen[:0]; return queries })
		if err != nil {
			return nil, err
		}
	}
	if len(seen) > 0 {
		st.found(len(seen), seen[0].expiry, seen[len(seen)-1])
	}
	return seen, nil
}

// sweepKeys reads candidates on CockroachDB. A second round trip deletes the ones that are still
// due, with their bodies. It leaves locked rows to a later sweep.
func (s *Store) sweepKeys(ctx context.Context, st *sweepStep) error {
	seen, err := s.candidates(ctx, st)
	if err != nil || len(seen) == 0 {
		return err
	}
	out := &st.out
	b := batch[position]{s: s, pool: s.sweeps, items: seen, key: func(p *position) *claim.Key { return &p.key }}
	b.call = func(ctx context.Context, some []position) ([]storage.Found, error) {
		k, deleted := sorted(len(some), func(i int) *claim.Key { return &some[i].key }), 0
		err := s.exec(ctx, s.sweeps, writesKeys, func(*txn) []query {
			return []query{
				{
					sql: sqlSweepDelete, args: append(append([]any{floor(out.Now)}, k.named()...), s.cfg.SweepGrace),
					tag: func(n int64) { deleted = int(n) },
				},
				{sql: sqlBodyDelete, args: k.named()},
			}
		})
		if err != nil {
			return nil, err
		}
		out.Deleted += deleted
		return make([]storage.Found, len(some)), nil
	}
	results, err := b.run(ctx)
	for i := range results {
		if !errors.Is(results[i].Err, errLocked) {
			err = cmp.Or(err, results[i].Err)
		}
	}
	return err
}

package sqlstore

import (
	"bytes"
	"context"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

type activityStore struct{ *Store }

// Activity returns the key-value store for traffic counts and delivery history. It lives as long as
// s.
func (s *Store) Activity() activity.Store { return activityStore{s} }

func keyBytes(keys []string) byteas {
	out := make(byteas, len(keys))
	for i, key := range keys {
		out[i] = []byte(key)
	}
	return out
}

// Get implements activity.Store in one round trip.
func (s activityStore) Get(ctx context.Context, tenant claim.TenantID, keys []string) ([][]byte, error) {
	if err := activity.CheckKeys(keys); err != nil || len(keys) == 0 {
		return nil, err
	}
	found := make(map[string][]byte, len(keys))
	if err := s.enter(ctx); err != nil {
		return nil, err
	}
	defer s.leave()
	err := s.exec(ctx, s.activity, reads, func(*txn) []query {
		return []query{{sql: sqlActivityGet, args: []any{int64(tenant), keyBytes(keys)}, row: func(r row) error {
			key := r.text()
			found[key] = r.bytes()
			return r.end()
		}}}
	})
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(keys))
	for i, key := range keys {
		values[i] = bytes.Clone(found[key]) // clone, so that repeated keys do not share a slice
	}
	return values, nil
}

// Range implements activity.Store in one round trip.
func (s activityStore) Range(ctx context.Context, span activity.Range) (rows []activity.Row, err error) {
	if err := span.Check(); err != nil {
		return nil, err
	}
	sql := sqlActivityRange
	if span.Reverse {
		sql = sqlActivityRangeReverse
	}
	args := []any{int64(span.Tenant), []byte(span.From), []byte(span.To), int64(span.Limit)}
	if err := s.enter(ctx); err != nil {
		return nil, err
	}
	defer s.leave()
	err = s.exec(ctx, s.activity, readsUnconfirmed, func(*txn) []query {
		rows = nil
		return []query{{sql: sql, args: args, row: func(r row) error {
			rows = append(rows, activity.Row{Key: r.text(), Value: r.bytes()})
			return r.end()
		}}}
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// Write implements activity.Store in one round trip.
func (s activityStore) Write(ctx context.Context, b activity.Batch) (applied bool, err error) {
	if err := b.Check(); err != nil {
		return false, err
	}
	if err := s.enter(ctx); err != nil {
		return false, err
	}
	defer s.leave()
	queries := writeQueries(&b)
	queries[0].affected = func(rows int64) { applied = rows == 1 }
	var ambiguous bool
	err = s.exec(ctx, s.activity, writes, func(t *txn) []query {
		ambiguous = t.ambiguous
		return queries
	})
	if err == nil && ambiguous && !applied {
		err = fmt.Errorf("%w: the guard changed, possibly by an earlier try of this write", storage.ErrUnknown)
	}
	return applied && err == nil, err
}

// writeQueries returns a batch's statements. A batch is a compare-and-swap: it applies only if one
// row, its guard, still has the expected value. The first statement checks and locks the guard. The
// last statement writes the batch's rows and the guard's new value.
func writeQueries(b *activity.Batch) []query {
	tenant, guard := int64(b.Tenant), []byte(b.Guard.Key)
	queries := []query{{sql: sqlActivityLock, args: []any{tenant, guard, b.Was}}}
	if len(b.Was) == 0 {
		queries[0] = query{sql: sqlActivityLockAbsent, args: []any{tenant, guard}}
	}
	if len(b.Deletes) > 0 {
		queries = append(queries, query{sql: sqlActivityDelete, args: []any{tenant, guard, keyBytes(b.Deletes)}})
	}
	keys, values := byteas{guard}, byteas{b.Guard.Value}
	for _, row := range b.Puts {
		keys, values = append(keys, []byte(row.Key)), append(values, row.Value)
	}
	return append(queries, query{sql: sqlActivityPut, args: []any{tenant, guard, keys, values}})
}

// Purge implements activity.Store in two round trips.
func (s activityStore) Purge(ctx context.Context, tenant claim.TenantID) (int, error) {
	var keys [][]byte
	if err := s.enter(ctx); err != nil {
		return 0, err
	}
	defer s.leave()
	err := s.exec(ctx, s.activity, reads, func(*txn) []query {
		keys = nil
		return []query{{sql: sqlActivityNames, args: []any{int64(tenant), int64(activity.RowsMax)}, row: func(r row) error {
			keys = append(keys, r.bytes())
			return r.end()
		}}}
	})
	if err != nil || len(keys) == 0 {
		return 0, err
	}
	err = s.exec(ctx, s.activity, writes, func(*txn) []query {
		return []query{{sql: sqlActivityPurge, args: []any{int64(tenant), keys[0], keys[len(keys)-1]}}}
	})
	if err != nil {
		return 0, err
	}
	return len(keys), nil
}

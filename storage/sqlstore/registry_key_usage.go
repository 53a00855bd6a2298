package sqlstore

import (
	"context"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Seen implements registry.Registry. It records when each API key was last used.
func (s registryStore) Seen(ctx context.Context, used map[string]claim.Time) error {
	if err := registry.CheckSeen(len(used)); err != nil || len(used) == 0 {
		return err
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	ids, times := make([]string, 0, len(used)), make([]pgtype.Timestamptz, 0, len(used))
	for id, at := range used {
		if registry.IsKeyID(id) { // one ID that is invalid as SQL text would fail the whole statement
			ids, times = append(ids, id), append(times, timestamp(max(at, 0)))
		}
	}
	return s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		return []query{{sql: sqlRegistrySeenPut, args: clockArgs(t.bounds, ids, times)}}
	})
}

// Used implements registry.Registry. It returns when each API key was last used.
func (s registryStore) Used(ctx context.Context, keys []string) (used map[string]claim.Time, err error) {
	if err := registry.CheckSeen(len(keys)); err != nil {
		return nil, err
	}
	if err := s.enter(ctx); err != nil {
		return nil, err
	}
	defer s.leave()
	ids := make([]string, 0, len(keys))
	for _, id := range keys {
		if registry.IsKeyID(id) {
			ids = append(ids, id)
		}
	}
	err = s.exec(ctx, s.traffic, readsUnconfirmed, func(*txn) []query {
		used = map[string]claim.Time{}
		return []query{{sql: sqlRegistrySeen, args: []any{ids}, row: func(r row) error {
			id, at := r.text(), r.time()
			used[id] = at
			return r.end()
		}}}
	})
	if err != nil {
		return nil, err
	}
	return used, nil
}

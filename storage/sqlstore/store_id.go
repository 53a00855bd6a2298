package sqlstore

import (
	"context"
	"fmt"
)

const sqlStoreIDText = `SELECT current_database()::TEXT, min(applied_at) FROM warifu_schema_steps`

var sqlStoreID = sqlText{cockroach: sqlStoreIDText, postgres: sqlStoreIDText}

// ID tells this store from others by the database's name and the time of its first migration. It
// survives failovers, new addresses and a restore under the same name, and needs no write.
func (s *Store) ID(ctx context.Context) (id string, err error) {
	if err := s.enter(ctx); err != nil {
		return "", err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, readsUnconfirmed, func(*txn) []query {
		return []query{{sql: sqlStoreID, row: func(r row) error {
			id = fmt.Sprintf("%s/%d", r.text(), r.time())
			return r.end()
		}}}
	})
	if err != nil {
		return "", fmt.Errorf("sqlstore: identify the store: %w", err)
	}
	return id, nil
}

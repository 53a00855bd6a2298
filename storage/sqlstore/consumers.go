package sqlstore

import (
	"context"
	"strings"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

var _ storage.ConsumerIndex = (*Store)(nil)

// Consumers implements storage.ConsumerIndex, with one round trip for each name.
// A recursive query would need only one, but CockroachDB may plan it as a full scan.
func (s *Store) Consumers(ctx context.Context, q storage.ConsumerQuery) (names []string, err error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	from, _, _ := strings.Cut(validPrefix(q.From), "\x00") // the part that TEXT can hold
	for len(names) < q.Limit {
		name, err := s.nextConsumer(ctx, q.Tenant, from)
		if err != nil {
			return nil, err
		}
		if name == "" {
			break
		}
		if name >= q.From {
			names = append(names, name)
		}
		from = name + "\x01" // the next possible text
	}
	return names, nil
}

// nextConsumer returns the first name at or after from, or "" if there is none.
func (s *Store) nextConsumer(ctx context.Context, tenant claim.TenantID, from string) (name string, err error) {
	if err := s.enter(ctx); err != nil {
		return "", err
	}
	defer s.leave()
	err = s.exec(ctx, s.activity, readsUnconfirmed, func(*txn) []query {
		return []query{{sql: sqlConsumerNext, args: []any{int64(tenant), from}, row: func(r row) error {
			name = r.text()
			return r.end()
		}}}
	})
	return name, err
}

package sqlstore

import (
	"context"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Lease implements registry.Registry. It acquires or renews a background job's lease in one round
// trip. If the outcome of the commit is unknown, a retry is safe: at worst it renews the lease that
// the first try acquired.
func (s registryStore) Lease(ctx context.Context, name, owner string, ttl time.Duration) (l registry.Lease, acquired bool, err error) {
	if err := registry.CheckLease(name, owner, ttl); err != nil {
		return l, false, err
	}
	if err := s.enter(ctx); err != nil {
		return l, false, err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		l = registry.Lease{}
		return []query{
			{sql: sqlRegistryLease, args: clockArgs(t.bounds, name, owner, ttl)},
			{sql: sqlRegistryLeaseGet, args: []any{name}, row: func(r row) (err error) {
				l, _, err = r.lease()
				return err
			}},
		}
	})
	if err != nil {
		return registry.Lease{}, false, err
	}
	return l, l.Owner == owner, nil
}

// lease decodes a row of registry_lease_get.sql: the database's current time, then the lease.
func (r *row) lease() (l registry.Lease, dbTime claim.Time, err error) {
	dbTime = r.time()
	l.Name, l.Owner, l.Fence = r.text(), r.text(), claim.Fence(r.int8())
	l.Until, l.Cursor = r.time(), r.bytes()
	return l, dbTime, r.end()
}

// SaveCursor implements registry.Registry.
func (s registryStore) SaveCursor(ctx context.Context, name string, fence claim.Fence, cursor []byte) (saved bool, err error) {
	if err := registry.CheckCursor(name, cursor); err != nil {
		return false, err
	}
	if err := s.enter(ctx); err != nil {
		return false, err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, writes, func(*txn) []query {
		saved = false
		return []query{{
			sql: sqlRegistryLeaseSave, args: []any{name, int64(fence), append([]byte{}, cursor...)},
			affected: func(n int64) { saved = n == 1 },
		}}
	})
	return saved && err == nil, err
}

// Unlease implements registry.Registry.
func (s registryStore) Unlease(ctx context.Context, name string, fence claim.Fence) error {
	if err := registry.CheckLeaseName(name); err != nil {
		return err
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	return s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		return []query{{sql: sqlRegistryLeaseEnd, args: clockArgs(t.bounds, name, int64(fence))}}
	})
}

// Leases implements registry.Registry.
func (s registryStore) Leases(ctx context.Context) (out registry.Leases, err error) {
	if err := s.enter(ctx); err != nil {
		return out, err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, readsUnconfirmed, func(t *txn) []query {
		out = registry.Leases{}
		return []query{{sql: sqlRegistryLeases, args: []any{int64(registry.LeasesMax)}, row: func(r row) error {
			none := len(r.values) > 1 && r.values[1] == nil
			if none {
				out.Now = t.bounds.Hold(r.time())
				return nil
			}
			l, dbTime, err := r.lease()
			out.Now, out.Leases = t.bounds.Hold(dbTime), append(out.Leases, l)
			return err
		}}}
	})
	if err != nil {
		return registry.Leases{}, err
	}
	return out, nil
}

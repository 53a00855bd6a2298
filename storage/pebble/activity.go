package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// activityLower is the lowest key of the activity rows, which hold traffic counts and event
// history. These rows lie at the end of the registry's key range and use its checksum format, so
// that whatever copies or verifies the registry covers them too.
var activityLower = namedKey(tagActivity, "")

// activityKeyPrefixLen is the length of an activity key's prefix and tenant.
const activityKeyPrefixLen = 2 + 8

func activityKey(tenant claim.TenantID, key string) []byte {
	return append(binary.BigEndian.AppendUint64(registryKey(tagActivity, 8+len(key)), uint64(tenant)), key...)
}

// activityStore implements activity.Store. It writes to the same log as claims, and does not take
// the registry's lock.
type activityStore struct{ *Store }

// Activity returns the store's activity rows. It lives as long as the store.
func (s *Store) Activity() activity.Store { return activityStore{s} }

// exclusive calls fn under the activity lock, and then waits until all data that fn read or wrote
// is durable.
func (s activityStore) exclusive(ctx context.Context, fn func() error) error {
	end, err := s.acquire(ctx, s.activityLock)
	if err != nil {
		return err
	}
	err = fn()
	end()
	if err != nil {
		return err
	}
	return s.waitDurable(ctx, s.latestCommit(nil))
}

// Get implements activity.Store.
func (s activityStore) Get(ctx context.Context, tenant claim.TenantID, keys []string) ([][]byte, error) {
	if err := activity.CheckKeys(keys); err != nil {
		return nil, err
	}
	values := make([][]byte, len(keys))
	err := s.exclusive(ctx, func() error {
		for i, key := range keys {
			value, err := registryStore(s).read(activityKey(tenant, key))
			if err != nil {
				return err
			}
			values[i] = bytes.Clone(value)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return values, nil
}

// Range implements activity.Store.
func (s activityStore) Range(ctx context.Context, r activity.Range) (rows []activity.Row, err error) {
	if err := r.Check(); err != nil || r.From >= r.To {
		return nil, err
	}
	err = s.exclusive(ctx, func() (err error) {
		rows, err = s.rows(ctx, activityKey(r.Tenant, r.From), activityKey(r.Tenant, r.To), r.Limit, r.Reverse)
		return err
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

func (s activityStore) rows(ctx context.Context, lower, upper []byte, limit int, reverse bool) (rows []activity.Row, err error) {
	defer func() { err = s.wrapError("read activity", err) }()
	v, err := s.orderedView(ctx, lower, upper, reverse)
	if err != nil {
		return nil, err
	}
	for err == nil && len(rows) < limit && v.next() {
		var value []byte
		value, err = checkedPayload(v.key, v.value)
		rows = append(rows, activity.Row{Key: string(v.key[activityKeyPrefixLen:]), Value: bytes.Clone(value)})
	}
	return rows, errors.Join(err, v.close())
}

// Write implements activity.Store. A nearly full disk still accepts deletions.
func (s activityStore) Write(ctx context.Context, batch activity.Batch) (applied bool, err error) {
	if err := batch.Check(); err != nil {
		return false, err
	}
	if len(batch.Puts) > 0 && s.disk.rejectsClaims() {
		return false, storage.ErrFull
	}
	err = s.exclusive(ctx, func() error {
		guard := activityKey(batch.Tenant, batch.Guard.Key)
		was, err := registryStore(s).read(guard)
		if applied = bytes.Equal(was, batch.Was); err != nil || !applied {
			return err
		}
		b := newBuilder(0)
		b.set(guard, batch.Guard.Value)
		for _, row := range batch.Puts {
			b.set(activityKey(batch.Tenant, row.Key), row.Value)
		}
		for _, key := range batch.Deletes {
			b.delete(activityKey(batch.Tenant, key))
		}
		return s.commitBuilt(ctx, b)
	})
	return applied && err == nil, err
}

// Purge implements activity.Store.
func (s activityStore) Purge(ctx context.Context, tenant claim.TenantID) (deleted int, err error) {
	err = s.exclusive(ctx, func() error {
		lower := activityKey(tenant, "")
		rows, err := s.rows(ctx, lower, successor(lower), activity.RowsMax, false)
		if deleted = len(rows); err != nil || deleted == 0 {
			return err
		}
		b := newBuilder(0)
		for _, row := range rows {
			b.delete(activityKey(tenant, row.Key))
		}
		return s.commitBuilt(ctx, b)
	})
	if err != nil {
		return 0, err
	}
	return deleted, nil
}

// commitBuilt commits the writes in b under Store.mu. Callers encode them beforehand, so that
// encoding does not block claims.
func (s activityStore) commitBuilt(ctx context.Context, b *builder) error {
	if err := s.lockToWrite(ctx); err != nil {
		b.discard()
		return err
	}
	defer s.mu.Unlock()
	b.now, _ = s.clock.now()
	s.apply(b)
	return nil
}

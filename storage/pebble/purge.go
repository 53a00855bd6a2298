package pebble

import (
	"bytes"
	"context"
	"fmt"
	"hash/maphash"

	"github.com/warifu/warifu/storage"
)

// A purge deletes all of a tenant's records, one page per step. Records live in two places: recent
// writes are in this package's in-memory tables (memtables), which are later flushed to Pebble (the
// engine). Each step deletes its records from the engine with a cheap range deletion, and from the
// memtables key by key. Reads ignore a range deletion until it is flushed, so the last step waits
// for a flush.
//
// A crash cannot bring records back, because both kinds of deletion are in one commit and memtables
// are flushed in order. The same commit deletes result bodies that are stored under separate keys.

// Purge implements storage.Store. The cursor is the last key deleted.
func (s *Store) Purge(ctx context.Context, step storage.TenantStep) (storage.Purged, error) {
	var batch purgeBatch
	step.LimitMax = 0
	cursor, err := s.walkTenant(ctx, "purge", step, batch.add, func() {})
	if err != nil {
		return storage.Purged{}, err
	}
	if err := s.purge(ctx, step, &batch, cursor == nil); err != nil {
		return storage.Purged{}, err
	}
	return storage.Purged{Cursor: cursor, Looked: len(batch.keys), Deleted: len(batch.keys)}, nil
}

// purgeBatch holds the sorted record keys that one step deletes, and their leases.
type purgeBatch struct {
	keys   [][]byte
	leases []leaseChange
}

func (p *purgeBatch) add(v *view) (bool, error) {
	x, ok, err := storedLease(v.key, v.value)
	if ok {
		p.leases = append(p.leases, leaseChange{x, true})
	}
	p.keys = append(p.keys, bytes.Clone(v.key))
	return false, err
}

// purge deletes a batch. The last step also flushes, unless the whole purge found no records.
func (s *Store) purge(ctx context.Context, step storage.TenantStep, batch *purgeBatch, last bool) error {
	if err := s.enter(ctx, 0); err != nil {
		return err
	}
	defer s.closeMu.RUnlock()
	if len(batch.keys) > 0 {
		lower, _, err := tenantBounds("purge", step)
		if err != nil {
			return err
		}
		c, err := s.purgeKeys(ctx, lower, batch)
		if err != nil {
			return err
		}
		if err := s.waitDurable(ctx, c); err != nil {
			return err
		}
	}
	if last && (len(batch.keys) > 0 || step.Cursor != nil) {
		return s.flushNow(ctx)
	}
	return nil
}

func (s *Store) purgeKeys(ctx context.Context, lower []byte, batch *purgeBatch) (*commit, error) {
	if err := s.lockToWrite(ctx); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()
	now, _ := s.clock.now()
	b := newBuilder(now)
	b.leases = append(b.leases, batch.leases...)
	var body []byte
	for _, key := range batch.keys {
		body = appendBodyKey(body[:0], key)
		s.deleteInMemory(b, key)
		s.deleteInMemory(b, body)
	}
	upper := append(bytes.Clone(batch.keys[len(batch.keys)-1]), 0)
	b.deleteRange(lower, upper)
	s.filter.records.Add(-int64(len(batch.keys)))
	b.deleteRange(appendBodyKey(nil, lower), appendBodyKey(nil, upper))
	return s.apply(b), nil
}

// deleteInMemory deletes key if a memtable has a value for it. Store.mu is held.
func (s *Store) deleteInMemory(b *builder, key []byte) {
	if len(s.memtableValue(maphash.Bytes(s.seed, key), key)) > 0 {
		b.delete(key)
	}
}

// flushNow waits until all earlier writes are in the engine. If it fails, the writes remain in the
// write-ahead log and are flushed later.
func (s *Store) flushNow(ctx context.Context) error {
	target := s.newestMemtable()
	for target != nil {
		s.mu.Lock()
		if s.mu.memtables.active == target {
			s.freeze()
		}
		next := target
		if s.mu.memtables.active == target { // the flush queue is full, so wait for the oldest queued memtable
			next = s.mu.memtables.frozen[0]
		}
		s.mu.Unlock()
		select {
		case <-next.flushed:
		case <-s.closing:
			return fmt.Errorf("flush the purge: %w: the store is closed", storage.ErrUnknown)
		case <-ctx.Done():
			return fmt.Errorf("flush the purge: %w: %w", storage.ErrUnknown, context.Cause(ctx))
		}
		if next == target {
			return nil
		}
	}
	return nil
}

// newestMemtable returns the newest non-empty memtable, or nil.
func (s *Store) newestMemtable() *memtable {
	s.mu.Lock()
	defer s.mu.Unlock()
	tables := &s.mu.memtables
	switch n := len(tables.frozen); {
	case tables.active.meta.seq != 0:
		return tables.active
	case n > 0:
		return tables.frozen[n-1]
	}
	return nil
}

package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// consumerCounts counts the records per consumer in one memtable, a buffer of writes that are not
// yet flushed to Pebble ("the engine"). A memtable is unsorted, so listing its consumers would
// otherwise take a full scan.
type consumerCounts struct {
	tenants map[claim.TenantID]map[string]*int
	// The key prefix and counter of the last consumer seen, cached because consecutive records
	// usually have the same consumer.
	prefix []byte
	count  *int
}

func (c *consumerCounts) add(recordKey []byte, delta int) {
	if c.count == nil || !bytes.HasPrefix(recordKey, c.prefix) {
		if len(recordKey) < recordKeyPrefixLen {
			return // corrupt key; reading the record reports it
		}
		name, _, _ := bytes.Cut(recordKey[recordKeyPrefixLen:], []byte{0})
		c.prefix = append(append(c.prefix[:0], recordKey[:recordKeyPrefixLen+len(name)]...), 0)
		c.count = c.counter(claim.TenantID(binary.BigEndian.Uint64(recordKey[1:])), name)
	}
	*c.count += delta
}

func (c *consumerCounts) counter(tenant claim.TenantID, name []byte) *int {
	if count := c.tenants[tenant][string(name)]; count != nil {
		return count
	}
	if c.tenants == nil {
		c.tenants = map[claim.TenantID]map[string]*int{}
	}
	if c.tenants[tenant] == nil {
		c.tenants[tenant] = map[string]*int{}
	}
	count := new(int)
	c.tenants[tenant][string(name)] = count
	return count
}

var _ storage.ConsumerIndex = (*Store)(nil)

// Consumers implements storage.ConsumerIndex, which lists the consumers that have records. If a
// consumer's last record is deleted while it is being flushed, the consumer stays listed until the
// flush ends.
func (s *Store) Consumers(ctx context.Context, q storage.ConsumerQuery) ([]string, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	if err := s.enter(ctx, 0); err != nil {
		return nil, err
	}
	defer s.closeMu.RUnlock()
	names := s.memoryConsumers(q) // memtables first, or a record flushed between the two reads would be missed
	flushed, err := s.engineConsumers(ctx, q)
	if err != nil {
		return nil, s.wrapError("list consumers", err)
	}
	names = slices.Compact(slices.Sorted(slices.Values(append(names, flushed...))))
	return names[:min(len(names), q.Limit)], nil
}

func (s *Store) memoryConsumers(q storage.ConsumerQuery) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.mu.memtables.all() {
		for name, count := range m.consumers.tenants[q.Tenant] {
			if *count > 0 && name >= q.From {
				names = append(names, name)
			}
		}
	}
	return names
}

// engineConsumers lists the consumers that have flushed records. It seeks from each consumer to the
// next, instead of scanning their records.
func (s *Store) engineConsumers(ctx context.Context, q storage.ConsumerQuery) (names []string, err error) {
	tenant := binary.BigEndian.AppendUint64([]byte{recordPrefix}, uint64(q.Tenant))
	it, err := s.db.NewIterWithContext(ctx, &pebble.IterOptions{LowerBound: tenant, UpperBound: successor(tenant)})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for next := slices.Concat(tenant, []byte(q.From)); len(names) < q.Limit && it.SeekGE(next); {
		key, err := parseRecordKey(it.Key())
		if err != nil {
			return nil, err
		}
		prefix := slices.Concat(tenant, []byte(key.Consumer), []byte{0})
		if next = successor(prefix); key.Consumer >= q.From && s.hasRecord(it, prefix) {
			names = append(names, key.Consumer)
		}
		if err := it.Error(); err != nil { // the next seek would clear the error
			return nil, err
		}
	}
	return names, nil
}

// hasRecord reports whether the engine has a key under prefix that no memtable has deleted. The
// iterator must be at the prefix's first key. If that key is deleted, the search runs backwards
// from the last key: event IDs often increase over time, so the last keys are the least likely to
// have been swept.
func (s *Store) hasRecord(it *pebble.Iterator, prefix []byte) bool {
	if !s.deletedInMemory(it.Key()) {
		return true
	}
	for ok := it.SeekLT(successor(prefix)); ok && bytes.HasPrefix(it.Key(), prefix); ok = it.Prev() {
		if !s.deletedInMemory(it.Key()) {
			return true
		}
	}
	return false
}

func (s *Store) deletedInMemory(key []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	o, inMemory := s.mu.memtables.get(maphash.Bytes(s.seed, key), key)
	return inMemory && o.kind == opDelete
}

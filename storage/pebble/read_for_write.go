package pebble

import (
	"bytes"
	"context"
	"errors"
	"hash/maphash"
	"math/bits"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A write first loads the current records of its keys into a keyset. Recent writes are in this
// package's memtables; older ones have been flushed to Pebble ("the engine"). A large result body is
// stored under a separate key. A Bloom filter saves the read for most new keys, and a sample of the
// keys that it rules out is read anyway ("audited") to detect a faulty filter.

// loadTries is how many times a write tries to load its records without holding Store.mu. A
// concurrent flush can spoil each of them, so one extra try holds the lock to avoid starvation.
const loadTries = 3

// lockAndLoad takes Store.mu for a write and fills ks.values and ks.bodies. With useFilter, it
// skips keys that the Bloom filter rules out. After an error the lock is not held.
//
// To avoid disk reads under the lock, it releases the lock to read the engine, and then checks the
// memtables for newer writes. A flush that finished in between may have removed such writes from
// the memtables, so it then starts over.
func (s *Store) lockAndLoad(ctx context.Context, ks *keyset, useFilter bool) (err error) {
	if err := s.lockToWrite(ctx); err != nil {
		return err
	}
	if useFilter && s.filter.ready() {
		err = s.lookUpFiltered(ks)
	} else {
		s.lookUp(ks)
	}
	for try := 0; err == nil && len(ks.engine) > 0; try++ {
		if try == loadTries {
			err = s.fetch(ctx, ks)
			break
		}
		flushes := s.mu.flushes
		s.mu.Unlock()
		if err := s.fetch(ctx, ks); err != nil {
			return err
		}
		if s.cfg.hooks.fetched != nil {
			s.cfg.hooks.fetched()
		}
		if err := s.lockToWrite(ctx); err != nil {
			return err
		}
		if flushes == s.mu.flushes {
			err = s.refresh(ks)
			break
		}
		s.lookUp(ks)
	}
	if err == nil {
		err = s.loadBodies(ks)
	}
	if err != nil {
		s.mu.Unlock()
	}
	return err
}

// lookUp fills ks.values from the memtables, and lists the keys that they lack in ks.engine.
// Store.mu is held.
func (s *Store) lookUp(ks *keyset) {
	ks.engine, ks.audits = ks.engine[:0], ks.audits[:0]
	clear(ks.bodies)
	for i := range ks.values {
		if ks.values[i] = s.memtableValue(ks.hashes[i], ks.key(i)); ks.values[i] == nil {
			ks.engine = append(ks.engine, i)
		}
	}
}

// lookUpFiltered is like lookUp, but treats keys that the Bloom filter rules out as absent, unless
// they are audited. It also adds every key to the filter.
func (s *Store) lookUpFiltered(ks *keyset) error {
	s.filter.current.prefetch(ks.hashes)
	s.mu.memtables.active.prefetchSlots(ks.hashes)
	for i := range ks.values {
		verdict := s.filter.testAndAdd(ks.hashes[i], ks.key(i))
		switch verdict {
		case verdictSeen:
			ks.positives = append(ks.positives, i)
		case verdictInTable:
		case verdictAudit:
			ks.audits = append(ks.audits, i)
		case verdictAbsent:
			ks.values[i] = deleted // the empty value, which stands for any absent record
			continue
		}
		if ks.values[i] = s.memtableValue(ks.hashes[i], ks.key(i)); ks.values[i] == nil {
			ks.engine = append(ks.engine, i)
		} else if verdict == verdictAudit && len(ks.values[i]) > 0 {
			return s.auditFailed(ks)
		}
	}
	return nil
}

// refresh updates ks.values with the writes that occurred while the engine was read without the
// lock. It fails if the engine had a record for a key that the filter ruled out. Store.mu is held.
func (s *Store) refresh(ks *keyset) error {
	for _, i := range ks.audits {
		if len(ks.values[i]) > 0 && s.memtableValue(ks.hashes[i], ks.key(i)) == nil {
			return s.auditFailed(ks)
		}
	}
	for i := range ks.values {
		if value := s.memtableValue(ks.hashes[i], ks.key(i)); value != nil {
			ks.values[i] = value
		}
	}
	return nil
}

func (s *Store) fetch(ctx context.Context, ks *keyset) (err error) {
	if err := s.readEngine(ctx, ks); err != nil {
		return err
	}
	for _, i := range ks.engine {
		if !hasSeparateBody(ks.values[i]) {
			continue
		}
		if ks.bodies[i], err = s.readValue(appendBodyKey(nil, ks.key(i))); err != nil {
			return err
		}
		if len(ks.bodies[i]) == 0 { // a purge may have deleted the record and body since the first read
			if ks.values[i], err = s.readValue(ks.key(i)); err != nil {
				return err
			}
		}
	}
	return nil
}

// loadBodies fills in the rest of ks.bodies. It reads the engine only for a record that was
// rewritten in memory after its body was flushed. Store.mu is held.
func (s *Store) loadBodies(ks *keyset) (err error) {
	for i, value := range ks.values {
		if !hasSeparateBody(value) {
			continue
		}
		key := appendBodyKey(nil, ks.key(i))
		if body := s.memtableValue(maphash.Bytes(s.seed, key), key); body != nil {
			ks.bodies[i] = body
		} else if len(ks.bodies[i]) == 0 {
			if ks.bodies[i], err = s.readValue(key); err != nil {
				return err
			}
		}
		if len(ks.bodies[i]) == 0 {
			return s.bodyMissing()
		}
	}
	return nil
}

// decodeLoaded decodes the record of the i-th key into rec, with its body if that was loaded. It
// leaves rec unchanged if the key has no record.
func (s *Store) decodeLoaded(ks *keyset, i int, key claim.Key, rec *claim.Record) (separateBody bool, err error) {
	if len(ks.values[i]) == 0 {
		return false, nil
	}
	if separateBody, err = decodeRecord(rec, key, ks.values[i]); err != nil {
		return false, s.wrapError("read", err)
	}
	if separateBody && rec.Completion != nil {
		rec.Completion.Body = bytes.Clone(ks.bodies[i])
	}
	return separateBody, nil
}

// readValue returns a copy of the engine's value for key, or an empty slice if there is none.
func (s *Store) readValue(key []byte) ([]byte, error) {
	value, closer, err := s.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return deleted, nil
	}
	if err != nil {
		return nil, s.wrapError("read", err)
	}
	if len(value) == 0 { // an empty value must not be mistaken for an absent record
		err = errBadRecord
	}
	value = bytes.Clone(value)
	return value, s.wrapError("read", errors.Join(err, closer.Close()))
}

func (s *Store) bodyMissing() error {
	return s.markCorrupt(errors.Join(storage.ErrDamaged, errors.New("a result body is missing")))
}

// keyset holds the encoded keys of one call, their hashes and the values loaded for them. An item
// is a key's index in the call.
type keyset struct {
	buf       []byte
	ends      []int
	hashes    []uint64
	values    [][]byte // encoded record per item; empty if absent, nil if not loaded
	bodies    [][]byte // separately stored body per item
	fetched   []byte   // backs values that were read from the engine
	positives []int    // items that the Bloom filter may contain
	audits    []int    // items that the filter rules out, but that are read to check it
	engine    []int    // items that are in no memtable and need an engine read
	table     []int32  // hash table for hasDuplicates; each slot holds item+1
}

var keysets = sync.Pool{New: func() any { return new(keyset) }}

// encodeKeys encodes n keys, which must be distinct.
func (s *Store) encodeKeys(n int, key func(int) *claim.Key) (*keyset, error) {
	ks := keysets.Get().(*keyset)
	ks.buf, ks.ends, ks.hashes, ks.positives = ks.buf[:0], ks.ends[:0], ks.hashes[:0], ks.positives[:0]
	ks.engine, ks.audits = ks.engine[:0], ks.audits[:0]
	ks.values, ks.bodies = slices.Grow(ks.values[:0], n)[:n], slices.Grow(ks.bodies[:0], n)[:n]
	for i := range n {
		from := len(ks.buf)
		ks.buf = appendRecordKey(ks.buf, key(i))
		ks.ends = append(ks.ends, len(ks.buf))
		ks.hashes = append(ks.hashes, maphash.Bytes(s.seed, ks.buf[from:]))
	}
	if ks.hasDuplicates() {
		ks.free()
		return nil, storage.ErrRepeatedKey
	}
	return ks, nil
}

func (ks *keyset) key(i int) []byte {
	if i == 0 {
		return ks.buf[:ks.ends[0]]
	}
	return ks.buf[ks.ends[i-1]:ks.ends[i]]
}

func (ks *keyset) hasDuplicates() bool {
	size := 1 << bits.Len(uint(2*len(ks.hashes)))
	if cap(ks.table) < size {
		ks.table = make([]int32, size)
	}
	ks.table = ks.table[:size]
	clear(ks.table)
	for i, hash := range ks.hashes {
		at := hash & uint64(size-1)
		for ; ks.table[at] != 0; at = (at + 1) & uint64(size-1) {
			if other := int(ks.table[at] - 1); ks.hashes[other] == hash && bytes.Equal(ks.key(other), ks.key(i)) {
				return true
			}
		}
		ks.table[at] = int32(i + 1)
	}
	return false
}

func (ks *keyset) free() {
	clear(ks.values) // so that they do not keep memtables alive
	clear(ks.bodies)
	keysets.Put(ks)
}

package pebble

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// The unfinished index lists the records that are not COMPLETED, so that they can be found without
// a full scan.
//
// The store collects writes in a memtable, which a goroutine, the flusher, later writes to Pebble
// (the engine) as a sorted table. Index entries are derived during that flush and ingested with the
// records. They therefore need no write-ahead log, and a claim that completes before the flush gets
// no entry.
//
// A store from before 0.2.0 may have writes that the index lacks. To detect them, indexStateKey holds the
// sequence number of the last indexed commit. If the engine's last commit differs, the index is
// rebuilt.

var (
	indexStateKey   = []byte{metaPrefix, 'i'}
	unfinishedLower = []byte{metaPrefix, 'u'}
	unfinishedUpper = []byte{metaPrefix, 'u' + 1}
)

// backfillStep bounds the number of records that one step of a rebuild reads.
const backfillStep = 256 << 10

// appendUnfinishedKey appends the index key for a record key, or for a bound of a key range.
func appendUnfinishedKey(dst, recordKey []byte) []byte {
	if recordKey[0] != recordPrefix {
		return append(dst, unfinishedUpper...)
	}
	return append(append(dst, unfinishedLower...), recordKey[1:]...)
}

// appendIndexedKey is the inverse of appendUnfinishedKey.
func appendIndexedKey(dst, entry []byte) []byte {
	return append(append(dst, recordPrefix), entry[len(unfinishedLower):]...)
}

// appendSummary encodes an index entry's value: the fields that determine a record's state.
func appendSummary(dst []byte, r *claim.Record) []byte {
	dst = append(dst, byte(r.State), stateFlags(r))
	dst = binary.AppendUvarint(dst, uint64(r.Attempt))
	dst = binary.AppendUvarint(dst, uint64(r.Policy.AttemptsMax))
	dst = binary.AppendVarint(dst, int64(r.LeaseUntil))
	return binary.AppendVarint(dst, int64(r.ExpiresAt-r.LeaseUntil))
}

// decodeSummary overwrites r with an index entry's value.
func decodeSummary(r *claim.Record, value []byte) error {
	if len(value) < 2 {
		return errBadRecord
	}
	*r = claim.Record{State: claim.State(value[0])}
	setStateFlags(r, value[1])
	d := codec.NewReader(value[2:])
	r.Attempt = uint32(d.Uvarint())
	r.Policy.AttemptsMax = uint32(d.Uvarint())
	r.LeaseUntil = claim.Time(d.Varint())
	r.ExpiresAt = r.LeaseUntil + claim.Time(d.Varint())
	if !d.Done() || r.State == claim.Absent || r.State > claim.Forgotten {
		return errBadRecord
	}
	return nil
}

// unfinishedIndex is the state of the index. The non-atomic fields need no lock, because only Open
// and then the flusher use them.
type unfinishedIndex struct {
	ready atomic.Bool
	seq   uint64 // the engine's last commit
	next  []byte // the first record key that a rebuild has not covered; empty when done
	stale bool   // the next flush has to delete all older entries
}

// loadIndexState reads the index's stored state. seq identifies the engine's last commit.
func (s *Store) loadIndexState(seq uint64) error {
	x := &s.unfinished
	value, closer, err := s.db.Get(indexStateKey)
	switch {
	case errors.Is(err, pebble.ErrNotFound):
	case err != nil:
		return err
	case len(value) < 8:
		return errors.Join(errBadKey, closer.Close())
	default:
		x.seq, x.next = binary.BigEndian.Uint64(value), bytes.Clone(value[8:])
		if err := closer.Close(); err != nil {
			return err
		}
	}
	if x.seq != seq { // the index lacks the last flush
		x.next, x.stale = recordLower, true
	}
	x.ready.Store(len(x.next) == 0)
	return nil
}

func writeIndexState(w *sstable.Writer, seq uint64, next []byte) error {
	return w.Set(indexStateKey, append(binary.BigEndian.AppendUint64(nil, seq), next...))
}

// ranges translates m's range deletions into range deletions of index entries. If the index is
// stale, it returns one range that deletes every entry.
func (x *unfinishedIndex) ranges(m *memtable) (ranges []op) {
	if x.stale {
		return []op{{key: unfinishedLower, value: unfinishedUpper}}
	}
	for _, r := range m.ranges {
		if r.key[0] == recordPrefix {
			ranges = append(ranges, op{key: appendUnfinishedKey(nil, r.key), value: appendUnfinishedKey(nil, r.value)})
		}
	}
	return ranges
}

// indexChanges finds the records in m whose index entries may change. It returns the newest write
// to each, sorted by key.
func (m *memtable) indexChanges() []sortItem {
	items := make([]sortItem, 0, len(m.unfinished)+len(m.inherited))
	for r := range m.unfinished {
		items = append(items, sortItem{eightBytes(m.at(r).key[len(m.shared):]), r})
	}
	for _, first := range m.inherited {
		key := m.at(first).key
		if r, o, _ := m.find(maphash.Bytes(m.seed, key), key); !isUnfinished(o.value) {
			items = append(items, sortItem{eightBytes(key[len(m.shared):]), r})
		}
	}
	m.sort(items, len(m.shared))
	return items
}

// writeUnfinished writes the index's state and entries for m. It deletes an entry only if it
// exists, because each deletion leaves a tombstone that later scans have to skip.
func (s *Store) writeUnfinished(w *sstable.Writer, m *memtable) (err error) {
	if err := writeIndexState(w, m.meta.seq, s.unfinished.next); err != nil {
		return err
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: unfinishedLower, UpperBound: unfinishedUpper})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var entries entryWriter
	var key []byte
	more := true
	for _, item := range m.indexChanges() {
		o := m.at(item.r)
		if isUnfinished(o.value) {
			if err := entries.set(w, o.key, o.value); err != nil {
				return err
			}
			continue
		}
		key = appendUnfinishedKey(key[:0], o.key)
		if more && (!it.Valid() || bytes.Compare(it.Key(), key) < 0) {
			more = it.SeekGE(key)
		}
		if more && bytes.Equal(it.Key(), key) {
			if err := w.Delete(key); err != nil {
				return err
			}
		}
	}
	return it.Error()
}

type entryWriter struct {
	key, value []byte
	rec        claim.Record
}

func (e *entryWriter) set(w *sstable.Writer, recordKey, record []byte) error {
	if err := summarize(&e.rec, record); err != nil {
		return err
	}
	e.key, e.value = appendUnfinishedKey(e.key[:0], recordKey), appendSummary(e.value[:0], &e.rec)
	return w.Set(e.key, e.value)
}

// backfill runs one step of a rebuild by indexing the next range of records. It runs on the
// flusher, so the engine's records cannot change meanwhile.
func (s *Store) backfill() error {
	x := &s.unfinished
	entries, next, err := s.readUnindexed(x.next)
	if err != nil {
		return s.wrapError("build the index", err)
	}
	err = s.ingest(func(w *sstable.Writer) error {
		if err := writeIndexState(w, x.seq, next); err != nil {
			return err
		}
		for _, e := range entries {
			if err := w.Set(e.key, e.value); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if x.next = next; len(next) == 0 {
		x.ready.Store(true)
		s.cfg.Logger.Info("the index of unfinished claims is built")
	}
	return nil
}

// readUnindexed returns the index entries for one step of a rebuild, and the record key at which to
// continue. It stops early when the flusher has other work.
func (s *Store) readUnindexed(from []byte) (entries []op, next []byte, err error) {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: recordUpper})
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var rec claim.Record
	for n, ok := 1, it.First(); ok; n, ok = n+1, it.Next() {
		if n%scanPauseEvery == 0 {
			if n >= backfillStep || s.flusher.stopping() || s.oldestFrozen() != nil {
				return entries, slices.Clone(it.Key()), nil
			}
			time.Sleep(pauseDuration)
		}
		value, err := it.ValueAndErr()
		if err == nil {
			err = summarize(&rec, value)
		}
		if err != nil {
			return nil, nil, err
		}
		if rec.State != claim.Completed {
			entries = append(entries, op{key: appendUnfinishedKey(nil, it.Key()), value: appendSummary(nil, &rec)})
		}
	}
	return entries, nil, it.Error()
}

package pebble

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"
)

// writeTable writes a memtable as one Pebble table. Keys must be written in order, which is:
// registry rows, result bodies, store metadata, the index of unfinished claims, records, and the
// expiry index.
func (s *Store) writeTable(w *sstable.Writer, m *memtable, segment uint64) error {
	var others []sortItem
	records := make([]sortItem, 0, m.used)
	m.eachNewest(func(r ref, o op) {
		if o.key[0] != recordPrefix { // registry keys and body keys are adjacent, so they are sorted together
			others = append(others, sortItem{eightBytes(o.key), r})
		} else {
			records = append(records, sortItem{eightBytes(o.key[len(m.shared):]), r})
		}
	})
	m.sort(others, 0)
	m.sort(records, len(m.shared))
	index := expiryIndex{seq: m.meta.seq, buckets: map[int64]*bucketEntries{}}
	if err := writeOps(w, m, others, &index); err != nil {
		return err
	}
	if err := w.Set(metaKey, binary.BigEndian.AppendUint64(m.meta.append(nil), segment)); err != nil {
		return err
	}
	if err := writeRecordCount(w, m); err != nil {
		return err
	}
	if err := s.writeUnfinished(w, m); err != nil {
		return err
	}
	if err := writeOps(w, m, records, &index); err != nil {
		return err
	}
	return errors.Join(writeRanges(w, append(s.unfinished.ranges(m), m.ranges...)), index.write(w))
}

func writeOps(w *sstable.Writer, m *memtable, items []sortItem, index *expiryIndex) error {
	const ahead = 16 // prefetch, because key order is random order in memory
	for i := range items {
		if i%ahead == 0 {
			m.prefetchOps(items[i:min(i+ahead, len(items))])
		}
		o := m.at(items[i].r)
		if o.kind == opDelete {
			if err := w.Delete(o.key); err != nil {
				return err
			}
			continue
		}
		if err := w.Set(o.key, o.value); err != nil {
			return err
		}
		if o.kind == opRecordDue {
			index.add(o.bucket, o.key)
		}
	}
	return nil
}

// writeRanges writes range deletions, merging adjacent and overlapping ones. They affect only older
// tables, not the keys in this one.
func writeRanges(w *sstable.Writer, ranges []op) error {
	slices.SortFunc(ranges, func(a, b op) int { return bytes.Compare(a.key, b.key) })
	for i := 0; i < len(ranges); {
		from, to := ranges[i].key, ranges[i].value
		for i++; i < len(ranges) && bytes.Compare(ranges[i].key, to) <= 0; i++ {
			if bytes.Compare(ranges[i].value, to) > 0 {
				to = ranges[i].value
			}
		}
		if err := w.DeleteRange(from, to); err != nil {
			return err
		}
	}
	return nil
}

// expiryIndex builds one table's part of the expiry index, which sweeps use to find expired
// records. Expiry times are grouped into buckets, and each index entry lists record keys of one
// bucket. Keys must be added in order.
type expiryIndex struct {
	seq     uint64
	buckets map[int64]*bucketEntries
}

// bucketEntries holds one bucket's full entries and the entry being filled.
type bucketEntries struct {
	full [][]byte
	data []byte
	keys int
	last []byte
}

func (x *expiryIndex) add(bucket int64, key []byte) {
	e := x.buckets[bucket]
	if e == nil {
		e = &bucketEntries{}
		x.buckets[bucket] = e
	}
	if e.keys == expiryEntryKeysMax {
		e.full = append(e.full, e.data)
		e.data, e.keys, e.last = nil, 0, nil
	}
	e.data = appendToExpiryEntry(e.data, e.last, key)
	e.last = key
	e.keys++
}

func (x *expiryIndex) write(w *sstable.Writer) error {
	for _, bucket := range slices.Sorted(maps.Keys(x.buckets)) {
		e := x.buckets[bucket]
		for part, data := range append(e.full, e.data) {
			if err := w.Set(expiryKey(bucket, x.seq, uint32(part)), data); err != nil {
				return err
			}
		}
	}
	return nil
}

package pebble

import (
	"encoding/binary"
	"errors"
	"hash/maphash"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/warifu/warifu/storage/transfer"
)

// A flush saves the number of records, so that a start need not count them. The number feeds
// statistics and sizes the Bloom filter, and no decision depends on it.

// recordCountKey holds the sequence number of a flush's last commit, and the number of records then.
var recordCountKey = []byte{metaPrefix, 'c'}

const countUnknown = -1

func writeRecordCount(w *sstable.Writer, m *memtable) error {
	if m.records == countUnknown {
		return nil
	}
	return w.Set(recordCountKey, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, m.meta.seq), uint64(m.records)))
}

// readRecordCount returns the number of records in the engine, whose last commit is seq. The number
// is unknown if the last flush did not save it, as a flush without a filter does not.
func (s *Store) readRecordCount(seq uint64) (int64, error) {
	if seq == 0 { // no commit has been flushed
		return 0, nil
	}
	value, closer, err := s.db.Get(recordCountKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return countUnknown, nil
	}
	if err != nil {
		return countUnknown, err
	}
	n := int64(countUnknown)
	if len(value) == 16 && binary.BigEndian.Uint64(value) == seq {
		n = int64(binary.BigEndian.Uint64(value[8:]))
	}
	return n, closer.Close()
}

// countAfter returns the number of records after m's writes, given the number before them. The
// number is unknown after a purge, which deletes ranges of keys. It is also unknown after a store
// copy, whose inserts look like updates.
func (m *memtable) countAfter(before int64) int64 {
	for _, r := range m.ranges {
		if r.key[0] == recordPrefix {
			return countUnknown
		}
	}
	if before == countUnknown || m.hasCopyMark() {
		return countUnknown
	}
	return max(before+m.growth, 0)
}

// hasCopyMark reports whether a store copy wrote to m. Each of its imports also saves its mark.
func (m *memtable) hasCopyMark() bool {
	key := namedKey(tagNote, transfer.MarkNote)
	o, found := m.get(maphash.Bytes(m.seed, key), key)
	return found && o.kind != opDelete
}

// estimateRecords estimates the record count from SSTable statistics, which also count old versions
// that are not compacted yet. An overestimate wastes filter memory, and an underestimate costs an
// earlier rebuild.
func (s *Store) estimateRecords() (n int64) {
	levels, err := s.db.SSTables(pebble.WithProperties(), pebble.WithKeyRangeFilter(recordLower, recordUpper))
	if err != nil {
		s.cfg.Logger.Warn("cannot estimate the number of keys; the filter may be built twice", "cause", err)
		return 0
	}
	for _, tables := range levels {
		for i := range tables {
			if p := tables[i].Properties; p != nil {
				n += int64(p.NumEntries) - 2*int64(p.NumDeletions)
			}
		}
	}
	return max(n, 0)
}

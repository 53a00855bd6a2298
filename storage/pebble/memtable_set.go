package pebble

import (
	"bytes"
	"slices"
)

// memtableSet holds the recent writes that have not been flushed to Pebble yet. The active memtable
// receives new writes, and the frozen ones await a flush, oldest first. Store.mu guards the struct.
type memtableSet struct {
	active *memtable
	frozen []*memtable
}

// get returns the newest operation on key in any memtable.
func (ms *memtableSet) get(hash uint64, key []byte) (op, bool) {
	if o, ok := ms.active.get(hash, key); ok {
		return o, true
	}
	for i := len(ms.frozen) - 1; i >= 0; i-- {
		if o, ok := ms.frozen[i].get(hash, key); ok {
			return o, true
		}
	}
	return op{}, false
}

// dueMin returns the earliest expiry, as a time bucket, of the records in the memtables. Sweeps
// cannot find these records until a flush adds them to the on-disk expiry index.
func (ms *memtableSet) dueMin() int64 {
	earliest := ms.active.dueMin
	for _, m := range ms.frozen {
		earliest = min(earliest, m.dueMin)
	}
	return earliest
}

// all returns the memtables, oldest first.
func (ms *memtableSet) all() []*memtable { return append(slices.Clip(ms.frozen), ms.active) }

// snapshot returns the encoded operations that a scan of a key range needs, oldest first for each
// key. It may include operations outside the range. Activity rows (traffic counts and event history)
// have a separate list, so that scanning them skips claims. For registry rows, see registrySnapshot.
func (ms *memtableSet) snapshot(lower, upper []byte) (chunks [][]byte) {
	for _, m := range ms.all() {
		if lower[0] != registryPrefix {
			chunks = append(chunks, m.chunks...)
			continue
		}
		if bytes.Compare(upper, activityLower) > 0 {
			chunks = append(chunks, m.activity...)
		}
	}
	return chunks
}

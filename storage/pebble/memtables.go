package pebble

import (
	"bytes"
	"slices"
)

// memtables holds the writes that are not yet in the engine. The active memtable receives new
// writes, and the frozen ones await a flush, oldest first. Store.mu guards it.
type memtables struct {
	active *memtable
	frozen []*memtable
}

// get returns the newest operation on key in any memtable.
func (f *memtables) get(hash uint64, key []byte) (op, bool) {
	if o, ok := f.active.get(hash, key); ok {
		return o, true
	}
	for i := len(f.frozen) - 1; i >= 0; i-- {
		if o, ok := f.frozen[i].get(hash, key); ok {
			return o, true
		}
	}
	return op{}, false
}

// dueMin returns the earliest expiry bucket of any record that is not yet in the expiry index.
func (f *memtables) dueMin() int64 {
	least := f.active.dueMin
	for _, m := range f.frozen {
		least = min(least, m.dueMin)
	}
	return least
}

// all returns the memtables, oldest first.
func (f *memtables) all() []*memtable { return append(slices.Clip(f.frozen), f.active) }

// snapshot returns the encoded operations of all memtables, oldest first for each key. For a range
// of registry or activity keys, it omits the other kinds of operations.
func (f *memtables) snapshot(lower, upper []byte) (chunks [][]byte) {
	for _, m := range f.all() {
		if lower[0] != registryPrefix {
			chunks = append(chunks, m.chunks...)
			continue
		}
		if bytes.Compare(lower, activityLower) < 0 {
			chunks = append(chunks, m.registry)
		}
		if bytes.Compare(upper, activityLower) > 0 {
			chunks = append(chunks, m.activity...)
		}
	}
	return chunks
}

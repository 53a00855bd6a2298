package pebble

import (
	"bytes"
	"slices"
)

// memtables is what has been written and is not in the engine yet: the memtable
// that takes writes and, oldest first, those on their way. Store.mu guards it.
type memtables struct {
	active *memtable
	frozen []*memtable
}

// get returns the newest operation on key that the engine may not have.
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

// dueMin is the least bucket that the engine's expiry index does not know yet.
func (f *memtables) dueMin() int64 {
	least := f.active.dueMin
	for _, m := range f.frozen {
		least = min(least, m.dueMin)
	}
	return least
}

// all returns the memtables, oldest first.
func (f *memtables) all() []*memtable { return append(slices.Clip(f.frozen), f.active) }

// snapshot returns the operations of all memtables as they are now, each key's
// oldest first. It leaves out kinds of keys that the range cannot have.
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

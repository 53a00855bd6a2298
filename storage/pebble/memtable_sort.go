package pebble

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
)

// sortItem is an operation and the part of its key that is compared first.
type sortItem struct {
	prefix uint64
	r      ref
}

// plainSortMax is the largest group that is sorted by comparing whole keys.
const plainSortMax = 16

// sort sorts memtable operations by key. Keys have long common prefixes and are scattered in
// memory, so it compares an 8-byte excerpt stored in each item, and re-sorts ties by later bytes.
// The caller sets each item's prefix to the 8 key bytes at offset shared.
func (m *memtable) sort(items []sortItem, shared int) {
	slices.SortFunc(items, func(a, b sortItem) int { return cmp.Compare(a.prefix, b.prefix) })
	for from, i := 0, 1; i <= len(items); i++ {
		if i < len(items) && items[i].prefix == items[from].prefix {
			continue
		}
		if i-from > 1 {
			m.sortEqual(items[from:i], shared)
		}
		from = i
	}
}

// sortEqual sorts items whose prefix fields, taken at key offset shared, are equal.
func (m *memtable) sortEqual(items []sortItem, shared int) {
	common := shared
	if len(items) > plainSortMax {
		common = m.sharedPrefix(items)
	}
	if common == shared { // a small group, or a key that ends at offset shared
		slices.SortFunc(items, func(a, b sortItem) int { return bytes.Compare(m.at(a.r).key, m.at(b.r).key) })
		return
	}
	for i := range items {
		items[i].prefix = eightBytes(m.at(items[i].r).key[common:])
	}
	m.sort(items, common)
}

func (m *memtable) sharedPrefix(items []sortItem) int {
	first := m.at(items[0].r).key
	for i := range items {
		first = first[:commonPrefix(first, m.at(items[i].r).key)]
	}
	return len(first)
}

func eightBytes(b []byte) uint64 {
	if len(b) >= 8 {
		return binary.BigEndian.Uint64(b)
	}
	var pad [8]byte
	copy(pad[:], b)
	return binary.BigEndian.Uint64(pad[:])
}

// Package cowmap is a copy-on-write hash map, for caches that publish an immutable snapshot after
// each change. A lookup costs about as much as in a built-in map, unlike in a persistent tree. The
// first write to a clone copies on the order of √n entries.
package cowmap

import (
	"hash/maphash"
	"iter"
	"maps"
	"slices"
)

// shardEntriesMin keeps a small map in one shard, so that its lookups hash the key only once.
const shardEntriesMin = 32

var seed = maphash.MakeSeed()

// Map is empty if zero. Concurrent reads are safe. Do not write to a Map after it has been cloned
// or copied; write to a clone of it.
type Map[K comparable, V any] struct {
	shards []map[K]V // the length is 0 or a power of two
	owned  []bool    // which shards no other Map shares; nil while the slice itself is shared
	len    int
}

// Clone returns a Map with the same entries, in constant time.
func (m Map[K, V]) Clone() Map[K, V] { return Map[K, V]{shards: m.shards, len: m.len} }

// Len returns the number of entries.
func (m Map[K, V]) Len() int { return m.len }

// Lookup returns the key's value, and whether it has one. It does not allocate.
func (m Map[K, V]) Lookup(key K) (value V, ok bool) {
	if m.len > 0 {
		value, ok = m.shards[shardOf(key, len(m.shards))][key]
	}
	return value, ok
}

// Get returns the key's value, or the zero value.
func (m Map[K, V]) Get(key K) V {
	value, _ := m.Lookup(key)
	return value
}

// Set adds or replaces an entry.
func (m *Map[K, V]) Set(key K, value V) {
	if n := len(m.shards); m.len >= n*max(n, shardEntriesMin) {
		m.grow()
	}
	shard := m.writable(key)
	before := len(shard)
	shard[key] = value
	m.len += len(shard) - before
}

// Delete removes the key's entry, if there is one.
func (m *Map[K, V]) Delete(key K) {
	if _, ok := m.Lookup(key); ok {
		delete(m.writable(key), key)
		m.len--
	}
}

// DeleteFunc removes the entries for which drop returns true.
func (m *Map[K, V]) DeleteFunc(drop func(K, V) bool) {
	for key, value := range m.All() {
		if drop(key, value) {
			m.Delete(key)
		}
	}
}

// All returns the entries in no order.
func (m Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for _, shard := range m.shards {
			for key, value := range shard {
				if !yield(key, value) {
					return
				}
			}
		}
	}
}

// Keys returns the keys in no order.
func (m Map[K, V]) Keys() iter.Seq[K] {
	return func(yield func(K) bool) { m.All()(func(key K, _ V) bool { return yield(key) }) }
}

// Values returns the values in no order.
func (m Map[K, V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) { m.All()(func(_ K, value V) bool { return yield(value) }) }
}

func shardOf[K comparable](key K, shards int) int {
	if shards == 1 {
		return 0
	}
	return int(maphash.Comparable(seed, key)>>33) & (shards - 1)
}

// writable returns the key's shard, which it first copies if it is shared.
func (m *Map[K, V]) writable(key K) map[K]V {
	if m.owned == nil {
		m.shards = slices.Clone(m.shards)
		m.owned = make([]bool, len(m.shards))
	}
	i := shardOf(key, len(m.shards))
	if !m.owned[i] {
		m.shards[i] = maps.Clone(m.shards[i])
		m.owned[i] = true
	}
	return m.shards[i]
}

// grow doubles the number of shards.
func (m *Map[K, V]) grow() {
	shards := make([]map[K]V, max(1, 2*len(m.shards)))
	for i := range shards {
		shards[i] = map[K]V{}
	}
	for key, value := range m.All() {
		shards[shardOf(key, len(shards))][key] = value
	}
	m.shards = shards
	m.owned = slices.Repeat([]bool{true}, len(shards))
}

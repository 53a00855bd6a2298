package consumer

import (
	"sync"
	"sync/atomic"
)

// boundedMap holds what a worker remembers about events. A full map drops an arbitrary entry, as a
// restart would drop all. The zero value is empty.
type boundedMap[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]V
	used    atomic.Bool // every message looks into maps that are normally empty
}

func (m *boundedMap[K, V]) get(key K) (V, bool) {
	if !m.used.Load() {
		return *new(V), false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.entries[key]
	return v, ok
}

func (m *boundedMap[K, V]) take(key K) (V, bool) {
	if !m.used.Load() {
		return *new(V), false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.entries[key]
	delete(m.entries, key)
	return v, ok
}

func (m *boundedMap[K, V]) put(key K, v V, limit int) {
	m.update(key, limit, func(V) V { return v })
}

// update stores and returns the result of change, which gets the zero value for a new key.
func (m *boundedMap[K, V]) update(key K, limit int, change func(V) V) V {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.entries == nil {
		m.entries = map[K]V{}
		m.used.Store(true)
	}
	v, known := m.entries[key]
	if !known && len(m.entries) >= limit {
		for other := range m.entries {
			delete(m.entries, other)
			break
		}
	}
	v = change(v)
	m.entries[key] = v
	return v
}

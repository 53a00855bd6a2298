package consumer

import "testing"

func TestFullMapDropsOneEntryForANewKeyOnly(t *testing.T) {
	var m boundedMap[int, int]
	for key := range 10 {
		m.put(key, key, 3) // 3 is the map's size limit
		m.update(key, 3, func(v int) int { return v + 1 })
		if v, _ := m.get(key); v != key+1 || len(m.entries) != min(key+1, 3) {
			t.Fatalf("after key %d: entries = %v, want its updated value and at most 3 entries", key, m.entries)
		}
	}
}

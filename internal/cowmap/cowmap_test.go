package cowmap_test

import (
	"maps"
	"slices"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/warifu/warifu/internal/cowmap"
)

// Each step clones an earlier map and changes the clone. Built-in maps serve as the model.
func TestWritesToACloneLeaveEarlierMapsUnchanged(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		got, want := []cowmap.Map[int, int]{{}}, []map[int]int{{}}
		for step := range rapid.IntRange(1, 12).Draw(t, "steps") {
			from := rapid.IntRange(0, step).Draw(t, "from")
			m, model := got[from].Clone(), maps.Clone(want[from])
			first := rapid.IntRange(0, 400).Draw(t, "first")
			for key := range rapid.IntRange(0, 400).Draw(t, "count") {
				m.Set(first+key, step)
				model[first+key] = step
			}
			divisor := rapid.IntRange(1, 50).Draw(t, "divisor")
			drop := func(key, _ int) bool { return key%divisor == 0 }
			m.DeleteFunc(drop)
			maps.DeleteFunc(model, drop)
			m.Delete(-1)
			got, want = append(got, m), append(want, model)
		}
		for i, m := range got {
			if m.Len() != len(want[i]) || !maps.Equal(maps.Collect(m.All()), want[i]) || len(slices.Collect(m.Values())) != m.Len() {
				t.Fatalf("map %d has %v, want %v", i, maps.Collect(m.All()), want[i])
			}
			for key := range 800 {
				value, has := want[i][key]
				if found, ok := m.Lookup(key); found != value || ok != has {
					t.Fatalf("map %d: Lookup(%d) = %d, %v; want %d, %v", i, key, found, ok, value, has)
				}
			}
		}
	})
}

func TestLookupDoesNotAllocate(t *testing.T) {
	var m cowmap.Map[string, int]
	for n := range 1000 {
		m.Set(strconv.Itoa(n), n)
	}
	if n := testing.AllocsPerRun(100, func() { m.Get("17") }); n != 0 {
		t.Errorf("Get made %v allocations, want 0", n)
	}
}

package pebble

import (
	"bytes"

	"github.com/RaduBerinde/btreemap"
)

// registryIndex maps each registry key in a memtable to its newest encoded operation. Every admin
// call scans a few short ranges, which must not cost a pass over all of the registry's writes.
type registryIndex = btreemap.BTreeMap[[]byte, []byte]

const (
	// registryIndexDegree is small, because the first write after a scan copies a path of nodes.
	registryIndexDegree = 4
	// registryWindowMin replaces windowMin, since with an index a further window costs little.
	registryWindowMin = 16
)

func newRegistryIndex() *registryIndex {
	return btreemap.New[[]byte, []byte](registryIndexDegree, bytes.Compare)
}

// registrySnapshot returns copies of the indexes that a scan from lower needs, oldest first. They
// can be read without Store.mu.
func (ms *memtableSet) registrySnapshot(lower []byte) (indexes []*registryIndex) {
	if lower[0] != registryPrefix || bytes.Compare(lower, activityLower) >= 0 {
		return nil
	}
	for _, m := range ms.all() {
		indexes = append(indexes, m.registry.Clone())
	}
	return indexes
}

// firstOps returns each index's first operations in a range, at most limit of them, as one chunk each.
func firstOps(indexes []*registryIndex, span keyRange, limit int) (chunks [][]byte) {
	for _, index := range indexes {
		ops := index.Ascend(btreemap.GE(span.lower), btreemap.LT(span.upper))
		if span.reverse {
			ops = index.Descend(btreemap.LT(span.upper), btreemap.GE(span.lower))
		}
		taken := 0
		for _, raw := range ops {
			if taken == limit {
				break
			}
			chunks = append(chunks, raw)
			taken++
		}
	}
	return chunks
}

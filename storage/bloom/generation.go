package bloom

import (
	"math"

	"github.com/bits-and-blooms/bloom/v3"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// memoryMin is the smallest memory limit that holds a useful number of keys.
	memoryMin = 64 << 10
	// wordBits is the unit in which the library allocates a filter.
	wordBits = 64
)

// generation is one Bloom filter of key hashes. Keys cannot be removed from it, so it is eventually
// replaced by a new generation. The zero value has no keys and no room.
type generation struct {
	filter   *bloom.BloomFilter
	capacity int64                    // number of keys up to which the false positive rate holds
	keys     int64                    // approximate number of distinct keys added
	tenants  map[claim.TenantID]int64 // keys by tenant, if their shares are limited
}

// capacityWithin returns the largest capacity of a generation that fits in the given memory.
func capacityWithin(bytes int64, falsePositives float64) int64 {
	bits := 8*float64(bytes) - wordBits // the library rounds up to a whole word
	bitsPerKey := -math.Log(falsePositives) / (math.Ln2 * math.Ln2)
	const overflowGuard = 1 << 56
	return int64(min(bits/bitsPerKey, overflowGuard))
}

// newGeneration returns an empty generation. It takes over the memory of spare if that has the same capacity.
func newGeneration(capacity int64, falsePositives float64, spare generation) generation {
	if spare.capacity == capacity {
		return generation{filter: spare.filter.ClearAll(), capacity: capacity}
	}
	return generation{filter: bloom.NewWithEstimates(uint(capacity), falsePositives), capacity: capacity} //nolint:gosec // positive
}

func (g *generation) maybeHas(hash []byte) bool { return g.filter != nil && g.filter.Test(hash) }

// add adds a hash for which maybeHas is false.
func (g *generation) add(hash []byte) {
	g.filter.Add(hash)
	g.keys++
}

func (g *generation) bytes() int64 {
	if g.filter == nil {
		return 0
	}
	return int64(len(g.filter.BitSet().Words())) * wordBits / 8
}

// fill estimates the fraction of bits that are set. Counting them would block claims for too long.
func (g *generation) fill() float64 {
	return 1 - math.Exp(-float64(g.keys)*float64(g.filter.K())/float64(g.filter.Cap()))
}

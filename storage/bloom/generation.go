package bloom

import (
	"math"
	"math/bits"

	"github.com/warifu/warifu/storage/claim"
)

const (
	blockWords = 8
	blockBytes = 8 * blockWords
	// memoryMin is the smallest memory limit that holds a useful number of keys.
	memoryMin = 64 << 10
)

// block is one cache line. A key sets one bit in each word of one block.
type block [blockWords]uint64

// generation is a split-block Bloom filter of key hashes. Keys cannot be removed from it, so it is
// eventually replaced by a new generation. The zero value has no keys and no room.
type generation struct {
	blocks   []block
	capacity int64 // number of keys up to which the false positive rate holds
	keys     int64 // approximate number of distinct keys added
	bitsSet  int64
	tenants  map[claim.TenantID]int64 // keys by tenant, if their shares are limited
}

// keysPerBlock returns the mean load at which blocks have the given false positive rate.
func keysPerBlock(falsePositives float64) float64 {
	low, high := 0.0, 8.0*blockBytes
	for range 32 {
		if mean := (low + high) / 2; falsePositiveRate(mean) > falsePositives {
			high = mean
		} else {
			low = mean
		}
	}
	return low
}

// falsePositiveRate averages over the loads of the blocks, which have a Poisson distribution.
func falsePositiveRate(meanLoad float64) (rate float64) {
	share, unset := math.Exp(-meanLoad), 1.0
	for load := 1.0; load < 2*meanLoad+32; load++ {
		share, unset = share*meanLoad/load, unset*63/64
		rate += share * math.Pow(1-unset, blockWords)
	}
	return rate
}

// locate returns a hash's block, and a number whose upper bits select the bit in each word.
func (g *generation) locate(hash uint64) (b *block, positions uint64) {
	i, _ := bits.Mul64(hash, uint64(len(g.blocks)))
	return &g.blocks[i], hash * 0x9e3779b97f4a7c15 // the hashes of one block have the same upper bits
}

func (g *generation) maybeHas(hash uint64) bool {
	if len(g.blocks) == 0 {
		return false
	}
	b, positions := g.locate(hash)
	for i := range b {
		if b[i]&(1<<(positions>>58)) == 0 {
			return false
		}
		positions <<= 6
	}
	return true
}

// add adds a hash for which maybeHas is false.
func (g *generation) add(hash uint64) {
	b, positions := g.locate(hash)
	for i := range b {
		bit := uint64(1) << (positions >> 58)
		g.bitsSet += int64(bits.OnesCount64(bit &^ b[i]))
		b[i] |= bit
		positions <<= 6
	}
	g.keys++
}

func (g *generation) bytes() int64 { return int64(len(g.blocks)) * blockBytes }

package pebble

import (
	"math/bits"
	"runtime"
)

// The Bloom filter is divided into blocks of one CPU cache line. All bits of a key are in the same
// block.
const (
	blockWords = 8
	blockBits  = blockWords * 64
	// blockShift is the number of hash bits that select one bit of a block.
	blockShift = 9
)

// blockedBloom is a blocked Bloom filter, in which a lookup costs one cache miss. A standard filter
// costs one per hash function, which would take about 7% of the server's CPU time. The price is a
// false-positive rate of 0.96% instead of 0.84%, at 10 bits per key and 6 hashes.
type blockedBloom struct{ blocks [][blockWords]uint64 }

func newBlockedBloom(n uint64) *blockedBloom {
	return &blockedBloom{blocks: make([][blockWords]uint64, max(1, n/blockBits))}
}

func (b *blockedBloom) bitCount() uint64 { return uint64(len(b.blocks)) * blockBits }

// locate returns the block for a hash, and the key's bit positions in it, packed into one integer
// at blockShift bits each.
func (b *blockedBloom) locate(hash uint64) (block *[blockWords]uint64, probes uint64) {
	at, _ := bits.Mul64(hash, uint64(len(b.blocks)))
	// Keys in one block share their upper hash bits, so remix the hash to get the bit positions.
	probes = hash ^ hash>>32
	probes *= 0x9e3779b97f4a7c15
	return &b.blocks[at], probes ^ probes>>32
}

// prefetch loads the blocks of a batch into the CPU cache. This loop does not branch on the data,
// so its cache misses overlap, unlike those of successive lookups.
func (b *blockedBloom) prefetch(hashes []uint64) {
	var sum uint64
	for _, hash := range hashes {
		block, _ := b.locate(hash)
		sum += block[0]
	}
	runtime.KeepAlive(sum)
}

// add inserts a hash and reports whether all its bits were already set.
func (b *blockedBloom) add(hash uint64) (seen bool) {
	block, probes := b.locate(hash)
	missing := uint64(0)
	for range filterHashes {
		bit := uint64(1) << (probes & 63)
		word := &block[probes>>6&(blockWords-1)]
		missing |= bit &^ *word
		*word |= bit
		probes >>= blockShift
	}
	return missing == 0
}

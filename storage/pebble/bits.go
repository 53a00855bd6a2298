package pebble

import (
	"math/bits"
	"runtime"
)

// A block is one line of the cache: a key looks at one, wherever the others of
// its bits would have been in an ordinary filter.
const (
	blockWords = 8
	blockBits  = blockWords * 64
	// blockShift is how many bits of a hash say which bit of a block.
	blockShift = 9
)

// blockedBloom is a Bloom filter in blocks. An ordinary one of some MiB costs a claim
// as many misses of the cache as there are hashes, which was a fourteenth of all
// that the server does. In blocks it has 0.96 % false positives, where an ordinary
// one has 0.84 %, at 10 bits a key and 6 hashes.
type blockedBloom struct{ blocks [][blockWords]uint64 }

func newBlockedBloom(n uint64) *blockedBloom {
	return &blockedBloom{blocks: make([][blockWords]uint64, max(1, n/blockBits))}
}

// bitCount is the number of bits.
func (b *blockedBloom) bitCount() uint64 { return uint64(len(b.blocks)) * blockBits }

// locate returns the block of a hash, and what says which bits of it are set.
func (b *blockedBloom) locate(hash uint64) (block *[blockWords]uint64, probes uint64) {
	at, _ := bits.Mul64(hash, uint64(len(b.blocks)))
	// The block is chosen by the upper bits of the hash: those that pick bits in
	// it must not be the same for all keys of a block.
	probes = hash ^ hash>>32
	probes *= 0x9e3779b97f4a7c15
	return &b.blocks[at], probes ^ probes>>32
}

// prefetch reads the blocks of a batch. These reads overlap their cache misses,
// which the branches after each test would prevent.
func (b *blockedBloom) prefetch(hashes []uint64) {
	var sum uint64
	for _, hash := range hashes {
		block, _ := b.locate(hash)
		sum += block[0]
	}
	runtime.KeepAlive(sum)
}

// add enters a hash and reports whether all its bits were set before.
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

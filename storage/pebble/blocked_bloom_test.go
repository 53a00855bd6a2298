package pebble

import (
	"math/rand/v2"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// add must also return what has would have returned just before.
func TestBlockedBloomOfAnySizeHasNoFalseNegatives(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	for _, size := range []uint64{0, 1, blockBits - 1, blockBits, 3*blockBits + 5, 1 << 20} {
		rng := rand.New(rand.NewPCG(seed, size))
		b := newBlockedBloom(size)
		if got, want := b.bitCount(), max(1, size/blockBits)*blockBits; got != want {
			t.Errorf("bitCount = %d for size %d, want %d", got, size, want)
		}
		hashes := []uint64{0, 1, 1<<64 - 1, 1 << 63}
		for range 200 {
			hashes = append(hashes, rng.Uint64())
		}
		for _, h := range hashes {
			before := b.has(h)
			if seen := b.add(h); seen != before {
				t.Fatalf("seed %d, %d bits: add(%x) = %t, but has returned %t", seed, size, h, seen, before)
			}
		}
		for _, h := range hashes {
			if !b.has(h) || !b.add(h) {
				t.Fatalf("seed %d, %d bits: %x is not found", seed, size, h)
			}
		}
	}
}

// The upper bits of a hash select the block.
func TestHashesInOneBlockRarelyCollide(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 2))
	const pairs = 2000
	mistaken := 0
	for range pairs {
		b, h := newBlockedBloom(1<<16), rng.Uint64()
		b.add(h)
		if b.has(h ^ 1<<rng.IntN(48)) { // one of the lower bits differs
			mistaken++
		}
	}
	if mistaken > pairs/100 {
		t.Errorf("seed %d: %d of %d hashes were false positives, want at most 1%%", seed, mistaken, pairs)
	}
}

// has reports whether all bits of a hash are set.
func (b *blockedBloom) has(hash uint64) bool {
	block, picks := b.locate(hash)
	for range filterHashes {
		if block[picks>>6&(blockWords-1)]>>(picks&63)&1 == 0 {
			return false
		}
		picks >>= blockShift
	}
	return true
}

package arbiter

import (
	"fmt"
	"hash/maphash"
	"math/bits"
	"time"

	"github.com/warifu/warifu/internal/txgroup"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Sender goroutines combine the requests of concurrent calls into batches for the store. The store
// accepts each key only once per batch, so only the first request for a key is sent. A request that
// cannot be answered from the store's response is retried in a later batch (the next pass). Q is
// the request type, and A the result type.

// none is the item index that ends a linked list of items.
const none int32 = -1

// item is one request in a batch. Items with the same key form a linked list, called a chain, whose
// first item is its head.
type item[Q, A any] struct {
	call  *call[Q, A]
	index int32 // position in call.reqs
	next  int32 // next item with the same key, or none
	last  int32 // tail of the chain; set only on the head
	done  bool  // the item has its result
	seen  bool  // an earlier pass got a store response for the key
}

// batch holds the items that go to the store together. Each sender owns and reuses one.
type batch[Q, A any] struct {
	lane  *lane[Q, A]
	calls []*call[Q, A] // calls with unfinished items
	items []item[Q, A]
	heads []int32 // the first item of each key; these go to the store
	reqs  []Q     // buffer for storeRequests

	started time.Duration   // by Config.PacingClock
	member  *txgroup.Member // set if the batch shares a transaction

	seed   maphash.Seed
	hashes []uint64
	slots  []int32 // open-addressed hash table of item index + 1; 0 is empty
}

func newBatch[Q, A any](l *lane[Q, A]) *batch[Q, A] {
	return &batch[Q, A]{lane: l, seed: maphash.MakeSeed()}
}

func (b *batch[Q, A]) reset() {
	clear(b.calls) // drop references to finished calls
	clear(b.items)
	clear(b.reqs)
	b.calls, b.items, b.heads, b.reqs = b.calls[:0], b.items[:0], b.heads[:0], b.reqs[:0]
}

// add appends the unfinished items of c.
func (b *batch[Q, A]) add(c *call[Q, A]) {
	b.calls = append(b.calls, c)
	if len(c.pending) > 0 {
		for _, at := range c.pending {
			b.items = append(b.items, item[Q, A]{call: c, index: at, next: none, seen: true})
		}
		c.pending = c.pending[:0]
		return
	}
	for at := range c.reqs {
		b.items = append(b.items, item[Q, A]{call: c, index: int32(at), next: none})
	}
}

func (b *batch[Q, A]) req(i int32) *Q { return &b.items[i].call.reqs[b.items[i].index] }

// groupByKey builds the chains and fills heads.
func (b *batch[Q, A]) groupByKey() {
	n := len(b.items)
	b.lane.count.batches.Add(1)
	b.lane.count.items.Add(int64(n))
	if n == 1 {
		b.heads = append(b.heads, 0)
		return
	}
	b.resetTable(n)
	mask := uint64(len(b.slots) - 1)
	for i := range int32(n) {
		h := b.hash(b.lane.key(b.req(i)))
		b.hashes[i] = h
		slot := h & mask
		for b.slots[slot] != 0 && !b.sameKey(b.slots[slot]-1, i) {
			slot = (slot + 1) & mask
		}
		if b.slots[slot] == 0 {
			b.slots[slot] = i + 1
			b.items[i].last = i
			b.heads = append(b.heads, i)
			continue
		}
		head := &b.items[b.slots[slot]-1]
		b.items[head.last].next, head.last = i, i
	}
	b.lane.count.folded.Add(int64(n - len(b.heads)))
}

// resetTable empties the hash table and sizes it for n items: a power of two, at least 2n slots.
func (b *batch[Q, A]) resetTable(n int) {
	size := 1 << bits.Len(uint(2*n-1))
	if cap(b.slots) < size {
		b.slots = make([]int32, size)
		b.hashes = make([]uint64, size)
	}
	b.slots = b.slots[:size]
	b.hashes = b.hashes[:size]
	clear(b.slots)
}

func (b *batch[Q, A]) sameKey(i, j int32) bool {
	return b.hashes[i] == b.hashes[j] && *b.lane.key(b.req(i)) == *b.lane.key(b.req(j))
}

// hash has a random seed per sender, so clients cannot craft colliding event IDs.
func (b *batch[Q, A]) hash(k *claim.Key) uint64 {
	h := maphash.String(b.seed, k.EventID)
	h ^= bits.RotateLeft64(maphash.String(b.seed, k.Consumer), 17)
	return h + uint64(k.Tenant)*0x9e3779b97f4a7c15
}

// storeRequests returns one request per key. If the batch is a single call without repeated keys,
// it returns that call's slice instead of a copy.
func (b *batch[Q, A]) storeRequests() []Q {
	if c := b.calls[0]; len(b.calls) == 1 && len(b.heads) == len(c.reqs) {
		return c.reqs
	}
	for _, i := range b.heads {
		b.reqs = append(b.reqs, *b.req(i))
	}
	return b.reqs
}

// answer marks item i as done, and returns a pointer for writing its result.
func (b *batch[Q, A]) answer(i int32) *A {
	it := &b.items[i]
	it.done = true
	it.call.remaining--
	return &it.call.out[it.index]
}

func (b *batch[Q, A]) failChain(i int32, err error) {
	for ; i != none; i = b.items[i].next {
		b.fail(i, err)
	}
}

func (b *batch[Q, A]) fail(i int32, err error) {
	if b.items[i].seen {
		err = storage.KeySeen(err)
	}
	b.lane.fail(b.answer(i), err)
}

// failChains handles a failed store call. It discards the request buffer, which the store may still
// be reading.
func (b *batch[Q, A]) failChains(indexes []int32, err error) {
	for _, i := range indexes {
		b.failChain(i, err)
	}
	b.reqs = nil
}

// deliver wakes the callers whose items are all done. The sender must not touch those calls again.
func (b *batch[Q, A]) deliver() {
	kept := b.calls[:0]
	for _, c := range b.calls {
		if c.remaining > 0 {
			kept = append(kept, c)
			continue
		}
		c.done <- struct{}{}
	}
	clear(b.calls[len(kept):])
	b.calls = kept
}

// lostRace handles an item whose conditional write failed because another writer changed the record
// first. It leaves the item unfinished, so that it is retried. After lostRacesMax such retries of
// its call, the item fails, but the rest of its chain continues.
func (b *batch[Q, A]) lostRace(i int32) {
	c := b.items[i].call
	if c.lostThisPass = true; c.lostRaces < lostRacesMax {
		return
	}
	b.fail(i, fmt.Errorf("%s: %w (too many concurrent writes to the key)", b.lane.action, storage.ErrBusy))
}

// markPending records each call's unfinished items for the next pass.
func (b *batch[Q, A]) markPending() {
	for i := range b.items {
		if it := &b.items[i]; !it.done {
			it.call.pending = append(it.call.pending, it.index)
		}
	}
	for _, c := range b.calls {
		if c.lostThisPass {
			c.lostThisPass, c.lostRaces = false, c.lostRaces+1
		}
	}
}

package bloom

import (
	"hash/maphash"
	"math"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// rotating is the built-in filter. It holds the most recently claimed keys in two generations, and
// never reads the store. When the current generation is full, an empty one replaces the older.
// Forgetting a stored key is harmless: its next duplicate attempts an insert, which finds the record.
type rotating struct {
	seed         maphash.Seed // random, so that clients cannot craft collisions
	keysPerBlock float64
	blocksMax    int64 // per generation
	tenantShare  float64

	mu struct {
		sync.Mutex
		current, previous generation
		rotations         int64
	}
}

func newRotating(c Config) *rotating {
	r := &rotating{
		seed: maphash.MakeSeed(), blocksMax: c.MemoryMaxBytes / 2 / blockBytes, tenantShare: c.TenantShareMax,
		keysPerBlock: keysPerBlock(c.FalsePositives / 2), // the rates of the two generations add up
	}
	r.mu.current = r.newGeneration(int64(c.Capacity), nil)
	return r
}

// newGeneration returns a generation for as many of the keys as fit. It reuses spare if it can.
func (r *rotating) newGeneration(keys int64, spare []block) generation {
	n := int(min(math.Ceil(float64(keys)/r.keysPerBlock), float64(r.blocksMax)))
	g := generation{blocks: spare, capacity: max(1, min(keys, int64(float64(n)*r.keysPerBlock)))}
	if len(spare) == n {
		clear(spare)
	} else {
		g.blocks = make([]block, n)
	}
	if r.tenantShare < 1 {
		g.tenants = map[claim.TenantID]int64{}
	}
	return g
}

// testAndAdd adds the requests' keys, and returns the indexes of those that it may have held before.
func (r *rotating) testAndAdd(reqs []claim.Request) (seen []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range reqs {
		hash := maphash.Comparable(r.seed, reqs[i].Key)
		current := r.mu.current.maybeHas(hash)
		if current || r.mu.previous.maybeHas(hash) {
			seen = append(seen, i)
		}
		if !current {
			r.add(reqs[i].Key.Tenant, hash)
		}
	}
	return seen
}

func (r *rotating) add(tenant claim.TenantID, hash uint64) {
	g := &r.mu.current
	if g.keys >= g.capacity {
		r.mu.previous, *g = *g, r.newGeneration(2*g.capacity, r.mu.previous.blocks)
		r.mu.rotations++
	}
	if g.tenants != nil {
		if float64(g.tenants[tenant]) >= r.tenantShare*float64(g.capacity) {
			return
		}
		g.tenants[tenant]++
	}
	g.add(hash)
}

func (r *rotating) stats() storage.FilterStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	current, previous := &r.mu.current, &r.mu.previous
	return storage.FilterStats{
		Ready: true, Rebuilds: r.mu.rotations, Keys: current.keys + previous.keys, Bytes: current.bytes() + previous.bytes(),
		Fill: float64(current.bitsSet) / float64(8*current.bytes()),
	}
}

package bloom

import (
	"encoding/binary"
	"hash/maphash"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// rotating is the built-in filter. It holds the most recently claimed keys in two generations, and
// never reads the store. When the current generation is full, an empty one replaces the older.
// Forgetting a stored key is harmless: its next duplicate attempts an insert, which finds the record.
type rotating struct {
	seed           maphash.Seed // random, because clients could craft collisions for the library's hash
	falsePositives float64      // per generation
	capacityMax    int64        // per generation
	tenantShare    float64

	mu struct {
		sync.Mutex
		current, previous generation
		rotations         int64
	}
}

func newRotating(c Config) *rotating {
	falsePositives := c.FalsePositives / 2 // the rates of the two generations add up
	r := &rotating{
		seed: maphash.MakeSeed(), falsePositives: falsePositives, tenantShare: c.TenantShareMax,
		capacityMax: capacityWithin(c.MemoryMaxBytes/2, falsePositives),
	}
	r.rotate(int64(c.Capacity))
	return r
}

// rotate drops the previous generation, and starts one for as many of the keys as fit.
func (r *rotating) rotate(keys int64) {
	next := newGeneration(min(keys, r.capacityMax), r.falsePositives, r.mu.previous)
	if r.tenantShare < 1 {
		next.tenants = map[claim.TenantID]int64{}
	}
	r.mu.previous = r.mu.current
	r.mu.current = next
}

// testAndAdd adds the requests' keys, and returns the indexes of those that it may have held before.
func (r *rotating) testAndAdd(reqs []claim.Request) (seen []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	hash := make([]byte, 8)
	for i := range reqs {
		binary.LittleEndian.PutUint64(hash, maphash.Comparable(r.seed, reqs[i].Key))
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

func (r *rotating) add(tenant claim.TenantID, hash []byte) {
	g := &r.mu.current
	if g.keys >= g.capacity {
		r.rotate(2 * g.capacity)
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
		Fill: current.fill(),
	}
}

package bloom

import (
	"encoding/binary"
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"

	bits "github.com/bits-and-blooms/bloom/v3"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// filterShards is the number of separately locked parts of a filter. A bits.BloomFilter is not
	// safe for concurrent use, and a single lock would be contended.
	filterShards = 64
	// memoryMin is the smallest memory limit that gives every shard a useful size.
	memoryMin = 64 << 10
)

// generation is one sharded Bloom filter. Keys cannot be removed from it, so it is eventually
// replaced by a new generation. Its random seed stops clients from crafting collisions.
type generation struct {
	seed      maphash.Seed
	capacity  int64 // number of keys up to which the false positive rate holds
	tenantMax int64 // limit on the keys of one tenant
	bytes     int64

	keys    atomic.Int64 // approximate number of distinct keys added
	tenants sync.Map     // claim.TenantID → *atomic.Int64
	shards  [filterShards]shard
}

type shard struct {
	sync.RWMutex
	filter *bits.BloomFilter
}

// keysWithin returns the largest capacity of a generation that fits in the given memory.
func keysWithin(bytes int64, falsePositives float64) int64 {
	usable := float64(bytes)*8 - filterShards // each shard rounds up by at most one bit
	return max(1, int64(usable*math.Ln2*math.Ln2/-math.Log(falsePositives)))
}

func newGeneration(capacity int64, falsePositives, tenantShare float64) *generation {
	m, k := bits.EstimateParameters(uint(capacity), falsePositives) //nolint:gosec // positive
	perShard := max(64, (m+filterShards-1)/filterShards)
	g := &generation{
		seed: maphash.MakeSeed(), capacity: capacity, tenantMax: math.MaxInt64,
		bytes: int64(perShard) * filterShards / 8, //nolint:gosec // bounded by the memory limit
	}
	if tenantShare < 1 {
		g.tenantMax = max(1, int64(float64(capacity)*tenantShare))
	}
	for i := range g.shards {
		g.shards[i].filter = bits.New(perShard, k)
	}
	return g
}

// locate returns k's shard and the 64-bit hash that represents k in it. Among 100 million keys, the
// chance of any collision is 0.03%, and a collision costs only one unnecessary read from the store.
func (g *generation) locate(k claim.Key) (*shard, [8]byte) {
	var h maphash.Hash
	h.SetSeed(g.seed)
	var prefix [16]byte
	binary.LittleEndian.PutUint64(prefix[:8], uint64(k.Tenant)) //nolint:gosec // only hashed
	binary.LittleEndian.PutUint64(prefix[8:], uint64(len(k.Consumer)))
	_, _ = h.Write(prefix[:]) // a maphash never fails
	_, _ = h.WriteString(k.Consumer)
	_, _ = h.WriteString(k.EventID)
	sum := h.Sum64()
	var data [8]byte
	binary.LittleEndian.PutUint64(data[:], sum)
	return &g.shards[sum%filterShards], data
}

func (g *generation) maybeHas(k claim.Key) bool {
	s, data := g.locate(k)
	s.RLock()
	defer s.RUnlock()
	return s.filter.Test(data[:])
}

func (g *generation) isFull() bool { return g.keys.Load() >= g.capacity }

// add reports whether it added k as a new key. To bound the false-positive rate, it ignores keys
// beyond the tenant's limit or 9/8 of the capacity. The extra eighth is for keys that arrive while
// a full generation is being replaced. Ignoring a key is safe, because the store itself still
// detects its duplicates.
func (g *generation) add(k claim.Key) bool {
	tenant := g.tenant(k.Tenant)
	if tenant.Load() >= g.tenantMax || g.keys.Load() > g.capacity+g.capacity/8 {
		return false
	}
	s, data := g.locate(k)
	s.Lock()
	known := s.filter.TestAndAdd(data[:])
	s.Unlock()
	if known {
		return false
	}
	tenant.Add(1)
	g.keys.Add(1)
	return true
}

func (g *generation) tenant(id claim.TenantID) *atomic.Int64 {
	if n, ok := g.tenants.Load(id); ok {
		return n.(*atomic.Int64)
	}
	n, _ := g.tenants.LoadOrStore(id, new(atomic.Int64))
	return n.(*atomic.Int64)
}

// fill returns the fraction of bits that are set. It reads the whole filter.
func (g *generation) fill() float64 {
	set, all := uint(0), uint(0)
	for i := range g.shards {
		s := &g.shards[i]
		s.RLock()
		set += s.filter.BitSet().Count()
		all += s.filter.Cap()
		s.RUnlock()
	}
	return float64(set) / float64(all)
}

package bloom

import (
	"math"
	"sync"
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

// TestHoldsRecentKeysInBoundedMemory sends many times more keys through the filter than it holds.
func TestHoldsRecentKeysInBoundedMemory(t *testing.T) {
	t.Parallel()
	const keys, batch, recent, rate = 300_000, 100, 15_000, 0.01
	b := setup(t, func(c *Config) { c.MemoryMaxBytes, c.FalsePositives = memoryMin, rate })
	if got := b.FilterStats(); !got.Ready || got.Bytes > 2000 {
		t.Errorf("at the start: %+v", got)
	}
	wrong := 0
	for first := 0; first < keys; first += batch {
		wrong += len(b.builtin.testAndAdd(events(first, first+batch-1, 1)))
		if got := b.FilterStats(); got.Bytes > memoryMin || got.Fill <= 0 || got.Fill > 0.6 {
			t.Fatalf("after %d keys: %+v", first+batch, got)
		}
	}
	if got := float64(wrong) / keys; got > rate || got < rate/4 {
		t.Errorf("%.4f false positives, want a little under %v", got, rate)
	}
	if got := len(b.builtin.testAndAdd(events(keys-recent, keys-1, 1))); got != recent {
		t.Errorf("holds %d of the last %d keys", got, recent)
	}
	if got := len(b.builtin.testAndAdd(events(0, 999, 1))); got > 50 {
		t.Errorf("holds %d of the first 1000 keys", got)
	}
	if got := b.counting.Trips(); got != 0 {
		t.Errorf("the filter made %d store calls of its own", got)
	}
}

func TestGenerationFitsItsMemoryLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{memoryMin / 2, memoryMin/2 + 1, memoryMin/2 + 7, 100_003, 1 << 20} {
		for _, rate := range []float64{0.49, 0.005, 0.00005, 1e-9, 1e-300} {
			g := newGeneration(capacityWithin(limit, rate), rate, generation{})
			if got := g.bytes(); got > limit || got < limit*99/100 {
				t.Errorf("at rate %v, a generation has %d bytes, want just under %d", rate, got, limit)
			}
		}
	}
}

func TestFillIsCloseToTheFractionOfSetBits(t *testing.T) {
	t.Parallel()
	b := setup(t, func(c *Config) { c.Capacity, c.FalsePositives = 10_000, 0.0001 })
	for first := 0; first < 10_000; first += 2000 {
		b.builtin.testAndAdd(events(first, first+1999, 1))
		bits := b.builtin.mu.current.filter.BitSet()
		want := float64(bits.Count()) / float64(bits.Len())
		if got := b.FilterStats().Fill; math.Abs(got-want) > 0.01 {
			t.Errorf("after %d keys, the fill is %.3f, want about %.3f", first+2000, got, want)
		}
	}
}

// The help text of filter_memory gives this figure for the server's false positive rate.
func TestKeysPerMiB(t *testing.T) {
	t.Parallel()
	b := setup(t, func(c *Config) { c.Capacity, c.MemoryMaxBytes, c.FalsePositives = 0, 1<<20, 0.0001 })
	if got := b.builtin.mu.current.capacity; got < 150_000 {
		t.Errorf("a generation holds %d keys", got)
	}
}

// TestNoFalseNegativesUnderConcurrency: a key survives one rotation, whenever that happens.
func TestNoFalseNegativesUnderConcurrency(t *testing.T) {
	t.Parallel()
	const writers, each = 8, 300
	b := setup(t, func(c *Config) { c.Capacity = writers * each / 2 })
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			for _, r := range events(w*each+1, (w+1)*each, 1) {
				b.builtin.testAndAdd([]claim.Request{r})
			}
		})
	}
	writing.Wait()
	if got := b.FilterStats().Rebuilds; got != 1 {
		t.Errorf("%d rotations, want 1", got)
	}
	if got := len(b.builtin.testAndAdd(events(1, writers*each, 1))); got != writers*each {
		t.Errorf("holds %d of %d keys", got, writers*each)
	}
}

func TestKeysAreNotMixedUp(t *testing.T) {
	t.Parallel()
	reqs := []claim.Request{
		{Key: claim.Key{Tenant: 1, Consumer: "a", EventID: "b/c"}},
		{Key: claim.Key{Tenant: 1, Consumer: "a/b", EventID: "c"}},
		{Key: claim.Key{Tenant: 1, Consumer: "ab", EventID: "/c"}},
		{Key: claim.Key{Tenant: 2, Consumer: "a", EventID: "b/c"}},
	}
	if seen := setup(t, nil).builtin.testAndAdd(reqs); len(seen) > 0 {
		t.Errorf("keys %v are taken for others", seen)
	}
}

// BenchmarkTestAndAdd measures one new key at a time, in the server's default filter.
func BenchmarkTestAndAdd(b *testing.B) {
	r := newRotating(Config{Capacity: CapacityDefault, FalsePositives: 0.0001, MemoryMaxBytes: 2 << 20, TenantShareMax: 1})
	reqs := []claim.Request{{Key: claim.Key{Consumer: "billing", EventID: "0f8fad5b-d9cb-469f-a165-70867728950e"}}}
	b.ReportAllocs()
	for b.Loop() {
		reqs[0].Key.Tenant++
		r.testAndAdd(reqs)
	}
}

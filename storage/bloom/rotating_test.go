package bloom

import (
	"math"
	"sync"
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

// The test adds many times more keys than the filter holds. testAndAdd returns the keys
// that the filter already reports as present.
func TestFilterHoldsRecentKeysInBoundedMemory(t *testing.T) {
	t.Parallel()
	const keys, batch, recent, rate = 300_000, 100, 15_000, 0.01
	b := newFixture(t, func(c *Config) { c.MemoryMaxBytes, c.FalsePositives = memoryMin, rate })
	if got := b.FilterStats(); !got.Ready || got.Bytes > 2000 {
		t.Errorf("initial stats = %+v, want ready with at most 2000 bytes", got)
	}
	falsePositives := 0
	for first := 0; first < keys; first += batch {
		falsePositives += len(b.builtin.testAndAdd(requestsForEvents(first, first+batch-1, 1)))
		if got := b.FilterStats(); got.Bytes > memoryMin || got.Fill <= 0 || got.Fill > 0.6 {
			t.Fatalf("after %d keys: stats = %+v, want at most memoryMin bytes and a fill in (0, 0.6]", first+batch, got)
		}
	}
	if got := float64(falsePositives) / keys; got > rate || got < rate/4 {
		t.Errorf("%.4f false positives, want a little under %v", got, rate)
	}
	if got := len(b.builtin.testAndAdd(requestsForEvents(keys-recent, keys-1, 1))); got != recent {
		t.Errorf("the filter holds %d of the last %d keys, want all", got, recent)
	}
	if got := len(b.builtin.testAndAdd(requestsForEvents(0, 999, 1))); got > 50 {
		t.Errorf("the filter holds %d of the first 1000 keys, want at most 50", got)
	}
	if got := b.counting.Trips(); got != 0 {
		t.Errorf("the filter made %d store calls, want 0", got)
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
	b := newFixture(t, func(c *Config) { c.Capacity, c.FalsePositives = 10_000, 0.0001 })
	for first := 0; first < 10_000; first += 2000 {
		b.builtin.testAndAdd(requestsForEvents(first, first+1999, 1))
		bits := b.builtin.mu.current.filter.BitSet()
		want := float64(bits.Count()) / float64(bits.Len())
		if got := b.FilterStats().Fill; math.Abs(got-want) > 0.01 {
			t.Errorf("after %d keys, the fill is %.3f, want about %.3f", first+2000, got, want)
		}
	}
}

// The help text of filter_memory gives this figure for the server's false positive rate.
func TestOneMiBHoldsAtLeast150000KeysPerGeneration(t *testing.T) {
	t.Parallel()
	b := newFixture(t, func(c *Config) { c.Capacity, c.MemoryMaxBytes, c.FalsePositives = 0, 1<<20, 0.0001 })
	if got := b.builtin.mu.current.capacity; got < 150_000 {
		t.Errorf("a generation holds %d keys, want at least 150,000", got)
	}
}

// The filter has two generations, so a key survives one rotation, whenever that happens.
func TestNoFalseNegativesUnderConcurrency(t *testing.T) {
	t.Parallel()
	const writers, each = 8, 300
	b := newFixture(t, func(c *Config) { c.Capacity = writers * each / 2 })
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			for _, r := range requestsForEvents(w*each+1, (w+1)*each, 1) {
				b.builtin.testAndAdd([]claim.Request{r})
			}
		})
	}
	writing.Wait()
	if got := b.FilterStats().Rebuilds; got != 1 {
		t.Errorf("%d rotations, want 1", got)
	}
	if got := len(b.builtin.testAndAdd(requestsForEvents(1, writers*each, 1))); got != writers*each {
		t.Errorf("the filter holds %d of %d keys, want all", got, writers*each)
	}
}

func TestKeysWithTheSameConcatenationStayDistinct(t *testing.T) {
	t.Parallel()
	reqs := []claim.Request{
		{Key: claim.Key{Tenant: 1, Consumer: "a", EventID: "b/c"}},
		{Key: claim.Key{Tenant: 1, Consumer: "a/b", EventID: "c"}},
		{Key: claim.Key{Tenant: 1, Consumer: "ab", EventID: "/c"}},
		{Key: claim.Key{Tenant: 2, Consumer: "a", EventID: "b/c"}},
	}
	if seen := newFixture(t, nil).builtin.testAndAdd(reqs); len(seen) > 0 {
		t.Errorf("the filter reports keys %v as seen, want none", seen)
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

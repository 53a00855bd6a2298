package sqlstore_test

import (
	"math/rand/v2"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/bloom"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// withFilter wraps s in the Bloom filter decorator. A nil f selects the real filter.
func withFilter(t storagetest.T, s storage.Store, f bloom.Filter) *bloom.Store {
	t.Helper()
	d, err := bloom.New(bloom.Config{Store: s, Capacity: 64, Filter: f})
	if err != nil {
		t.Fatalf("%v", err)
	}
	return d
}

// withRotatingFilter uses a real filter that is small enough to rotate.
func withRotatingFilter(t storagetest.T, s storage.Store) storage.Store {
	t.Helper()
	return withFilter(t, s, nil)
}

// withLaggingFilter uses a filter that misses the most recent keys.
func withLaggingFilter(t storagetest.T, s storage.Store) storage.Store {
	t.Helper()
	return withFilter(t, s, &laggingFilter{known: map[claim.Key]bool{}})
}

// withRandomFilter uses a filter that guesses.
func withRandomFilter(t storagetest.T, s storage.Store) storage.Store {
	t.Helper()
	return withFilter(t, s, randomFilter{})
}

type randomFilter struct{}

func (randomFilter) MaybeHas(claim.Key) bool { return rand.IntN(2) == 0 }
func (randomFilter) Add(claim.Key)           {}

// laggingFilter reports a key only after two more have been added.
type laggingFilter struct {
	mu      sync.Mutex
	known   map[claim.Key]bool
	waiting []claim.Key
}

func (l *laggingFilter) MaybeHas(k claim.Key) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known[k]
}

func (l *laggingFilter) Add(k claim.Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting = append(l.waiting, k)
	if len(l.waiting) > 2 {
		l.known[l.waiting[0]], l.waiting = true, l.waiting[1:]
	}
}

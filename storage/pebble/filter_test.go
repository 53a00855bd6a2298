package pebble

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// insertMany claims the events prefix-0 to prefix-(n-1).
func insertMany(t *testing.T, s *Store, prefix string, n int) {
	t.Helper()
	for from := 0; from < n; from += claim.BatchItemsMax {
		var reqs []claim.Request
		for i := from; i < min(n, from+claim.BatchItemsMax); i++ {
			reqs = append(reqs, testRequest(fmt.Sprintf("%s-%d", prefix, i), claim.AttemptID{1}))
		}
		if _, err := s.InsertOrGet(context.Background(), reqs); err != nil {
			t.Fatal(err)
		}
	}
}

func filterStats(t *testing.T, s *Store) storage.FilterStats {
	t.Helper()
	st, err := s.Stats(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return st.Filter
}

// The Bloom filter lets a claim of a new key skip the read. It is ready once it holds every stored key.
func TestNewStoreSkipsReadsForNewKeysAtOnce(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	insertMany(t, s, "a", 1000)
	st := filterStats(t, s)
	// The margin of 10 allows for false positives.
	if !st.Ready || st.Keys < 990 || st.Skipped < 990 {
		t.Fatalf("filter = %+v, want it ready, with at least 990 keys and 990 skipped reads", st)
	}
}

func TestFilterIsNotUsedBeforeItsScan(t *testing.T) {
	t.Parallel()
	fs, clock := vfs.NewMem(), storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	insertMany(t, s, "old", 700)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, Config{FS: fs, Clock: clock.Now, FilterKeysMin: 1000 * scanDivisor})
	if st := filterStats(t, s); st.Ready {
		t.Fatalf("ready before a scan: %+v", st)
	}
	insertMany(t, s, "old", 700) // duplicates: a filter used too early would grant them again
	insertMany(t, s, "young", 300)
	if err := s.RebuildFilter(context.Background()); err != nil {
		t.Fatal(err)
	}
	st := filterStats(t, s)
	if !st.Ready || st.Keys != 1000 || st.Rebuilds != 1 || st.Skipped != 0 {
		t.Fatalf("filter after the scan = %+v, want ready with 1000 keys, 1 rebuild and no skipped reads", st)
	}
	found, err := s.InsertOrGet(context.Background(), []claim.Request{testRequest("old-5", claim.AttemptID{9})})
	if err != nil || found[0].Record.AttemptID != (claim.AttemptID{1}) {
		t.Fatalf("duplicate = %+v, %v; want the first attempt's record", found, err)
	}
}

func TestRebuiltFilterHasTheKeysWrittenDuringTheRebuild(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, FilterKeysMin: 64})
	var wg sync.WaitGroup
	for w := range 2 {
		wg.Go(func() {
			for i := range 20 {
				insertMany(t, s, fmt.Sprintf("w%d-%d", w, i), 50)
			}
		})
	}
	for range 30 {
		if err := s.RebuildFilter(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	missing := 0
	for w := range 2 {
		for i := range 20 {
			for j := range 50 {
				k := testRequest(fmt.Sprintf("w%d-%d-%d", w, i, j), claim.AttemptID{}).Key
				if !s.filter.current.has(maphash.Bytes(s.seed, appendRecordKey(nil, &k))) {
					missing++
				}
			}
		}
	}
	if missing > 0 {
		t.Fatalf("%d stored keys are missing in the filter", missing)
	}
}

func TestFullFilterIsRebuiltLarger(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, FilterKeysMin: 128})
	insertMany(t, s, "a", 100)
	select {
	case <-s.filter.rebuild:
		t.Fatal("the filter requested a rebuild before it was full")
	default:
	}
	insertMany(t, s, "b", 100)
	select {
	case <-s.filter.rebuild:
	default:
		t.Fatal("the full filter did not request a rebuild")
	}
	before := filterStats(t, s).Bytes
	if err := s.RebuildFilter(context.Background()); err != nil {
		t.Fatal(err)
	}
	if after := filterStats(t, s).Bytes; after <= before {
		t.Fatalf("the rebuilt filter has %d bytes, want more than %d", after, before)
	}
}

// One in auditEvery skipped reads is made anyway, to check the filter.
func TestAuditDetectsAFalseNegativeAndDisablesTheFilter(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	insertMany(t, s, "a", 10)
	s.mu.Lock()
	s.filter.current = s.filter.newGeneration(1 << 10) // a generation that lost everything
	s.filter.skipped.Store(auditEvery - 1)
	s.mu.Unlock()
	again := []claim.Request{testRequest("a-3", claim.AttemptID{7})}
	if _, err := s.InsertOrGet(context.Background(), again); !errors.Is(err, storage.ErrUnavailable) {
		t.Fatalf("claim of a key that the filter lost = %v, want ErrUnavailable", err)
	}
	if st := filterStats(t, s); st.Ready || st.AuditHits != 1 {
		t.Fatalf("filter = %+v, want it not ready, with 1 audit hit", st)
	}
	found, err := s.InsertOrGet(context.Background(), again)
	if err != nil || found[0].Record.AttemptID != (claim.AttemptID{1}) {
		t.Fatalf("resent claim = %+v, %v; want the first attempt's record", found, err)
	}
}

func TestEachStoreHasItsOwnHashSeed(t *testing.T) {
	t.Parallel()
	a := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	b := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	if key := []byte("key"); maphash.Bytes(a.seed, key) == maphash.Bytes(b.seed, key) {
		t.Fatal("two stores hash alike: collisions can be crafted")
	}
}

func TestFullFilterHasAboutOnePercentFalsePositives(t *testing.T) {
	t.Parallel()
	const n = 1 << 14
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, FilterKeysMin: n})
	s.mu.Lock()
	defer s.mu.Unlock()
	var hits int
	rng := rand.New(rand.NewPCG(1, 1))
	for range n {
		s.filter.testAndAdd(rng.Uint64(), nil)
	}
	for range n {
		if s.filter.current.has(rng.Uint64()) {
			hits++
		}
	}
	if rate := float64(hits) / n; rate > 0.0105 {
		t.Fatalf("false-positive rate = %.4f, want at most 0.0105 (0.0096 in theory)", rate)
	}
}

// A filter that is too small would be full at once, and need a second scan.
func TestFilterIsSizedBeforeItsScan(t *testing.T) {
	t.Parallel()
	fs, clock := vfs.NewMem(), storagetest.NewClock(epoch)
	cfg := Config{FS: fs, Clock: clock.Now, FilterKeysMin: 64}
	s := mustOpen(t, cfg)
	insertMany(t, s, "a", 3000)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = mustOpen(t, cfg)
	s.filter.isReady.Store(false) // as if a table's filter were unusable
	if err := s.RebuildFilter(context.Background()); err != nil {
		t.Fatal(err)
	}
	select {
	case <-s.filter.rebuild:
		t.Fatalf("full as soon as it was built: %+v", filterStats(t, s))
	default:
	}
}

// isScanned reports whether the filter and the lease index have been loaded.
func (s *Store) isScanned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leases.loaded && (s.filter.off || s.filter.ready())
}

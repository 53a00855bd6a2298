package bloom

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// Store wraps another store with a Bloom filter of the keys that it has seen. It reads a likely
// duplicate instead of trying an insert. In FilterStats, Passed counts the keys that were read
// first, and Skipped those that went straight to the insert.

// filterFunc is a filter whose answers come from a function, whatever was added.
type filterFunc func(k claim.Key) bool

func (l filterFunc) MaybeHas(k claim.Key) bool { return l(k) }
func (filterFunc) Add(claim.Key)               {}

// staleFilter is a filter that reports a key only after staleBy more keys were added.
type staleFilter struct {
	mu struct {
		sync.Mutex
		known   map[claim.Key]bool
		waiting []claim.Key
	}
}

const staleBy = 3

func (s *staleFilter) MaybeHas(k claim.Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.known[k]
}

func (s *staleFilter) Add(k claim.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.waiting = append(s.mu.waiting, k)
	if len(s.mu.waiting) > staleBy {
		s.mu.known[s.mu.waiting[0]] = true
		s.mu.waiting = s.mu.waiting[1:]
	}
}

func newStale() *staleFilter {
	s := &staleFilter{}
	s.mu.known = map[claim.Key]bool{}
	return s
}

// filters are the ways a filter can be right or wrong. The random one needs no
// seed in the log: its answers must not matter.
var filters = map[string]func() Filter{
	"always yes": func() Filter { return filterFunc(func(claim.Key) bool { return true }) },
	"always no":  func() Filter { return filterFunc(func(claim.Key) bool { return false }) },
	"random":     func() Filter { return filterFunc(func(claim.Key) bool { return rand.IntN(2) == 0 }) },
	"stale":      func() Filter { return newStale() },
}

func opener(filter func() Filter) storagetest.Opener {
	return func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		t.Helper()
		s, err := New(Config{Store: storagetest.NewModel(clock.Now, grace), Filter: filter()})
		if err != nil {
			t.Fatalf("%v", err)
		}
		return s
	}
}

// openBuiltin opens a store whose filter is so small that it rotates and errs often.
func openBuiltin(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
	t.Helper()
	s, err := New(Config{Store: storagetest.NewModel(clock.Now, grace), Capacity: 4, FalsePositives: 0.5})
	if err != nil {
		t.Fatalf("%v", err)
	}
	return s
}

func TestConformance(t *testing.T) {
	t.Parallel()
	for name, filter := range filters {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			storagetest.Run(t, opener(filter))
		})
	}
	t.Run("on", func(t *testing.T) {
		t.Parallel()
		storagetest.Run(t, openBuiltin)
	})
}

// The filter may be on, off, stale or wrong (invariant I9). Histories runs random calls on each
// backend, and compares every result with that of an unfiltered reference store.
func TestDecisionsAreIndependentOfTheFilter(t *testing.T) {
	t.Parallel()
	backends := map[string]storagetest.Backend{
		"on": {Open: openBuiltin, Reopen: reopen(nil)},
	}
	for name, filter := range filters {
		backends[name] = storagetest.Backend{Open: opener(filter), Reopen: reopen(filter)}
	}
	storagetest.Histories(t, backends)
}

// reopen restarts the wrapped store, with an empty filter.
func reopen(filter func() Filter) func(storagetest.T, storage.Store, *storagetest.Clock, time.Duration) storage.Store {
	return func(t storagetest.T, s storage.Store, _ *storagetest.Clock, _ time.Duration) storage.Store {
		t.Helper()
		c := Config{Store: s.(*Store).Store.(*storagetest.Model).Reopen()}
		if filter != nil {
			c.Filter = filter()
		}
		again, err := New(c)
		if err != nil {
			t.Fatalf("%v", err)
		}
		return again
	}
}

type fixture struct {
	*Store
	model    *storagetest.Model
	counting *storagetest.Counting
	clock    *storagetest.Clock
}

// newFixture returns a filtered store that counts its calls to the wrapped store.
func newFixture(t *testing.T, change func(*Config)) *fixture {
	t.Helper()
	b := &fixture{clock: storagetest.NewClock(storagetest.Start)}
	b.model = storagetest.NewModel(b.clock.Now, time.Minute)
	b.counting = storagetest.NewCounting(b.model)
	c := Config{Store: b.counting, Capacity: 1000, FalsePositives: 1e-9}
	if change != nil {
		change(&c)
	}
	s, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	b.Store = s
	return b
}

func request(tenant claim.TenantID, event int, attempt byte) claim.Request {
	return claim.Request{
		Key:     claim.Key{Tenant: tenant, Consumer: "c", EventID: fmt.Sprint(event)},
		Attempt: claim.AttemptID{1: attempt}, InsertBefore: claim.Never, Lease: time.Second,
		Policy: claim.Policy{Window: time.Second, Retention: time.Minute},
	}
}

func (b *fixture) insert(t *testing.T, reqs ...claim.Request) []storage.Found {
	t.Helper()
	b.counting.Reset()
	found, err := b.InsertOrGet(t.Context(), reqs)
	if err != nil || len(found) != len(reqs) {
		t.Fatalf("InsertOrGet returned %d items, error %v; want %d", len(found), err, len(reqs))
	}
	return found
}

func (b *fixture) wantStoreCalls(t *testing.T, inserts, gets int) {
	t.Helper()
	if i, g := b.counting.Calls(storagetest.InsertOrGet), b.counting.Calls(storagetest.Get); i != inserts || g != gets {
		t.Errorf("%d inserts and %d reads, want %d and %d", i, g, inserts, gets)
	}
}

// requestsForEvents returns one attempt at each event from first to last.
func requestsForEvents(first, last int, attempt byte) (reqs []claim.Request) {
	for event := first; event <= last; event++ {
		reqs = append(reqs, request(1, event, attempt))
	}
	return reqs
}

// Keys that the filter has seen are read instead of inserted. If they are only a few keys
// of a mixed batch, one insert of the whole batch is cheaper than two calls.
func TestLikelyDuplicatesAreReadAndNewKeysAreInserted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ duplicates, fresh, inserted, read int }{
		"NewKeys":            {fresh: 2, inserted: 2},
		"OneDuplicate":       {duplicates: 1, read: 1},
		"OnlyDuplicates":     {duplicates: 3, read: 3},
		"FewDuplicates":      {duplicates: 15, fresh: 1, inserted: 16},
		"ManyDuplicates":     {duplicates: 16, fresh: 20, inserted: 20, read: 16},
		"SmallShareOfABatch": {duplicates: 16, fresh: 200, inserted: 216},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t, nil)
			b.insert(t, requestsForEvents(1, 16, 1)...)
			reqs := append(requestsForEvents(1, c.duplicates, 2), requestsForEvents(101, 100+c.fresh, 2)...)
			rand.Shuffle(len(reqs), func(i, j int) { reqs[i], reqs[j] = reqs[j], reqs[i] })
			for i, f := range b.insert(t, reqs...) {
				// New events have the three-digit IDs.
				if fresh := len(reqs[i].Key.EventID) == 3; f.Record.Key != reqs[i].Key || (f.Record.AttemptID[1] == 2) != fresh {
					t.Errorf("key %v: got %+v, want its own record, held by attempt 2 only if it is new", reqs[i].Key, f)
				}
			}
			b.wantStoreCalls(t, min(c.inserted, 1), min(c.read, 1))
			if i, r := b.counting.Items(storagetest.InsertOrGet), b.counting.Items(storagetest.Get); i != c.inserted || r != c.read {
				t.Errorf("%d inserted and %d read, want %d and %d", i, r, c.inserted, c.read)
			}
			keys := int64(16 + c.fresh)
			if got := b.FilterStats(); got.Skipped != keys || got.Passed != int64(c.read) || got.FalsePositives != 0 || got.Keys != keys || !got.Ready {
				t.Errorf("filter stats = %+v, want each new key skipped and added, each read passed, and no false positives", got)
			}
		})
	}
}

// After the purge, the filter still holds keys whose records are gone. One wasted read stops the
// reads. They resume once the filter has been right about balanceMax keys.
func TestReadsStopWhileTheyFindNothing(t *testing.T) {
	t.Parallel()
	const n = 200
	b := newFixture(t, nil)
	b.insert(t, requestsForEvents(1, n, 1)...)
	if _, err := b.model.Purge(t.Context(), storage.TenantStep{Tenant: 1, Limit: n}); err != nil {
		t.Fatal(err)
	}
	for _, r := range requestsForEvents(1, n, 2) {
		b.insert(t, r)
	}
	if got := b.FilterStats(); got.Passed != 1 || got.FalsePositives != 1 {
		t.Errorf("after new events with old IDs: stats = %+v, want just 1 wasted read", got)
	}
	for _, r := range requestsForEvents(1, n, 3) {
		b.insert(t, r)
	}
	if got := b.FilterStats(); got.Passed != 1+n-balanceMax {
		t.Errorf("after their duplicates: stats = %+v, want reads to resume after balanceMax duplicates", got)
	}
}

func TestFalsePositiveCostsOneReadAndFalseNegativeNone(t *testing.T) {
	t.Parallel()
	yes := newFixture(t, func(c *Config) { c.Filter = filters["always yes"]() })
	yes.insert(t, request(1, 1, 1))
	yes.wantStoreCalls(t, 1, 1)
	if got := yes.FilterStats(); got.FalsePositives != 1 || got.Passed != 1 {
		t.Errorf("filter stats = %+v, want 1 read that was a false positive", got)
	}
	no := newFixture(t, func(c *Config) { c.Filter = filters["always no"]() })
	no.insert(t, request(1, 1, 1))
	no.insert(t, request(1, 1, 2))
	no.wantStoreCalls(t, 1, 0) // the insert returns the existing record
}

func TestKeyWrittenByAnotherReplicaIsFoundAndAddedToTheFilter(t *testing.T) {
	t.Parallel()
	b := newFixture(t, nil)
	if _, err := b.model.InsertOrGet(t.Context(), []claim.Request{request(1, 1, 1)}); err != nil {
		t.Fatal(err)
	}
	found := b.insert(t, request(1, 1, 2))
	b.wantStoreCalls(t, 1, 0)
	if found[0].Record.AttemptID[1] != 1 {
		t.Errorf("found %+v, want the other replica's attempt 1", found[0])
	}
	b.insert(t, request(1, 1, 2)) // the filter has the key now
	b.wantStoreCalls(t, 0, 1)
}

func TestRepeatedKeyInABatchIsRejectedWhateverTheFilterReports(t *testing.T) {
	t.Parallel()
	turn := 0
	b := newFixture(t, func(c *Config) { c.Filter = filterFunc(func(claim.Key) bool { turn++; return turn%2 == 0 }) })
	_, err := b.InsertOrGet(t.Context(), []claim.Request{request(1, 1, 1), request(1, 1, 2)})
	if !errors.Is(err, storage.ErrRepeatedKey) || b.counting.Trips() != 0 {
		t.Errorf("error %v after %d store calls, want ErrRepeatedKey after none", err, b.counting.Trips())
	}
}

func TestStoreErrorsReachOnlyTheAffectedItems(t *testing.T) {
	t.Parallel()
	for _, m := range []storagetest.Method{storagetest.Get, storagetest.InsertOrGet} {
		for want, fault := range map[error]storagetest.Fault{
			storage.ErrUnavailable: {Before: storage.ErrUnavailable}, storage.ErrUnknown: {After: storage.ErrUnknown},
		} {
			b := newFixture(t, func(c *Config) {
				c.Store = storagetest.NewFaulty(c.Store, storagetest.FaultAt(m, 0, fault))
				c.Filter = filters["always yes"]()
			})
			found, err := b.InsertOrGet(t.Context(), []claim.Request{request(1, 1, 1)})
			if err == nil {
				err = found[0].Err
			}
			if !errors.Is(err, want) {
				t.Errorf("%s: error %v, want %v", m, err, want)
			}
			checkOtherCallSucceeds(t, m, fault, want)
		}
		// Per-item faults: the first item is not applied, and the reply to the second is lost.
		b := newFixture(t, func(c *Config) {
			c.Store = storagetest.NewFaulty(c.Store, storagetest.FaultAt(m, 0, storagetest.Fault{
				Withhold: map[int]error{0: storage.ErrClockSuspect}, Lose: map[int]error{1: storage.ErrUnknown},
			}))
			c.Filter = filters["always yes"]()
		})
		found := b.insert(t, request(1, 1, 1), request(1, 2, 1), request(1, 3, 1))
		if !errors.Is(found[0].Err, storage.ErrClockSuspect) || !errors.Is(found[1].Err, storage.ErrUnknown) || found[2].Record.State != claim.InProgress {
			t.Errorf("%s: items = %+v, want ErrClockSuspect, ErrUnknown and a grant", m, found)
		}
	}
}

// checkOtherCallSucceeds sends a batch that needs both a read and an insert. When call m fails, the
// items of the other call must still succeed.
func checkOtherCallSucceeds(t *testing.T, m storagetest.Method, fault storagetest.Fault, want error) {
	t.Helper()
	b := newFixture(t, func(c *Config) {
		c.Store = storagetest.NewFaulty(c.Store, storagetest.FaultAt(m, 0, fault))
		c.Filter = filterFunc(func(k claim.Key) bool { return k.EventID == "2" })
	})
	if _, err := b.model.InsertOrGet(t.Context(), []claim.Request{request(1, 2, 1)}); err != nil {
		t.Fatal(err)
	}
	found := b.insert(t, request(1, 1, 2), request(1, 2, 2))
	failed, other := found[0], found[1]
	if m == storagetest.Get {
		failed, other = other, failed
	}
	if !errors.Is(failed.Err, want) || other.Err != nil || other.Record.State != claim.InProgress {
		t.Errorf("%s fails with %v: items = %+v, want that error for only its own item", m, want, found)
	}
}

func TestOneTenantFillsOnlyItsShareOfTheFilter(t *testing.T) {
	t.Parallel()
	b := newFixture(t, func(c *Config) { c.Capacity, c.TenantShareMax = 100, 0.25 })
	for i := range 100 {
		b.insert(t, request(1, i, 1))
	}
	b.insert(t, request(2, 1, 1))
	if got := b.FilterStats().Keys; got != 26 {
		t.Errorf("%d keys, want 25 of the first tenant and 1 of the second", got)
	}
	if found := b.insert(t, request(1, 99, 2)); found[0].Record.AttemptID[1] != 1 {
		t.Errorf("a key beyond the share is granted again: %+v", found[0])
	}
}

func TestNewNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Capacity: -1, FalsePositives: 1, MemoryMaxBytes: 1, TenantShareMax: 2})
	for _, field := range []string{"Store", "Capacity", "FalsePositives", "MemoryMaxBytes", "TenantShareMax"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is not reported: %v", field, err)
		}
	}
}

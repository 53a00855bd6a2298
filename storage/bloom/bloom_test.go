package bloom

import (
	"context"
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

// liar is a filter that answers as it likes.
type liar func(k claim.Key) bool

func (l liar) MaybeHas(k claim.Key) bool { return l(k) }
func (liar) Add(claim.Key)               {}

// stale learns of a key only when so many others were added after it.
type stale struct {
	mu struct {
		sync.Mutex
		known   map[claim.Key]bool
		waiting []claim.Key
	}
}

const staleBy = 3

func (s *stale) MaybeHas(k claim.Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.known[k]
}

func (s *stale) Add(k claim.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.waiting = append(s.mu.waiting, k)
	if len(s.mu.waiting) > staleBy {
		s.mu.known[s.mu.waiting[0]] = true
		s.mu.waiting = s.mu.waiting[1:]
	}
}

func newStale() *stale {
	s := &stale{}
	s.mu.known = map[claim.Key]bool{}
	return s
}

// filters are the ways a filter can be right or wrong. The random one needs no
// seed in the log: its answers must not matter.
var filters = map[string]func() Filter{
	"says yes": func() Filter { return liar(func(claim.Key) bool { return true }) },
	"says no":  func() Filter { return liar(func(claim.Key) bool { return false }) },
	"random":   func() Filter { return liar(func(claim.Key) bool { return rand.IntN(2) == 0 }) },
	"stale":    func() Filter { return newStale() },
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

// Invariant I9: the filter may be on, off, stale or wrong.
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

// reopen restarts the store inside; the filter forgets everything.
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

type bench struct {
	*Store
	model    *storagetest.Model
	counting *storagetest.Counting
	clock    *storagetest.Clock
}

// setup returns a store that counts its trips.
func setup(t *testing.T, change func(*Config)) *bench {
	t.Helper()
	b := &bench{clock: storagetest.NewClock(storagetest.Start)}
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

func (b *bench) insert(t *testing.T, reqs ...claim.Request) []storage.Found {
	t.Helper()
	b.counting.Reset()
	found, err := b.InsertOrGet(t.Context(), reqs)
	if err != nil || len(found) != len(reqs) {
		t.Fatalf("%d items, error %v", len(found), err)
	}
	return found
}

func (b *bench) wantTrips(t *testing.T, inserts, gets int) {
	t.Helper()
	if i, g := b.counting.Calls(storagetest.InsertOrGet), b.counting.Calls(storagetest.Get); i != inserts || g != gets {
		t.Errorf("%d inserts and %d reads, want %d and %d", i, g, inserts, gets)
	}
}

// events returns one attempt at each event from first to last.
func events(first, last int, attempt byte) (reqs []claim.Request) {
	for event := first; event <= last; event++ {
		reqs = append(reqs, request(1, event, attempt))
	}
	return reqs
}

func TestTrips(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ duplicates, fresh, inserted, read int }{
		"NewKeys":            {0, 2, 2, 0},
		"OneDuplicate":       {1, 0, 0, 1},
		"OnlyDuplicates":     {3, 0, 0, 3},
		"FewDuplicates":      {15, 1, 16, 0},
		"ManyDuplicates":     {16, 20, 20, 16},
		"SmallShareOfABatch": {16, 200, 216, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := setup(t, nil)
			b.insert(t, events(1, 16, 1)...)
			reqs := append(events(1, c.duplicates, 2), events(101, 100+c.fresh, 2)...)
			rand.Shuffle(len(reqs), func(i, j int) { reqs[i], reqs[j] = reqs[j], reqs[i] })
			for i, f := range b.insert(t, reqs...) {
				if fresh := len(reqs[i].Key.EventID) == 3; f.Record.Key != reqs[i].Key || (f.Record.AttemptID[1] == 2) != fresh {
					t.Errorf("%v got %+v", reqs[i].Key, f)
				}
			}
			b.wantTrips(t, min(c.inserted, 1), min(c.read, 1))
			if i, r := b.counting.Items(storagetest.InsertOrGet), b.counting.Items(storagetest.Get); i != c.inserted || r != c.read {
				t.Errorf("%d inserted and %d read, want %d and %d", i, r, c.inserted, c.read)
			}
			keys := int64(16 + c.fresh)
			if got := b.FilterStats(); got.Skipped != keys || got.Passed != int64(c.read) || got.FalsePositives != 0 || got.Keys != keys || !got.Ready {
				t.Errorf("%+v", got)
			}
		})
	}
}

// TestReadsStopWhileTheyFindNothing: the filter still holds keys whose records are gone.
func TestReadsStopWhileTheyFindNothing(t *testing.T) {
	t.Parallel()
	const n = 200
	b := setup(t, nil)
	b.insert(t, events(1, n, 1)...)
	if _, err := b.model.Purge(t.Context(), storage.TenantStep{Tenant: 1, Limit: n}); err != nil {
		t.Fatal(err)
	}
	for _, r := range events(1, n, 2) {
		b.insert(t, r)
	}
	if got := b.FilterStats(); got.Passed != 1 || got.FalsePositives != 1 {
		t.Errorf("new events with old IDs: %+v", got)
	}
	for _, r := range events(1, n, 3) {
		b.insert(t, r)
	}
	if got := b.FilterStats(); got.Passed != 1+n-balanceMax {
		t.Errorf("their duplicates: %+v", got)
	}
}

func TestTripsOfAWrongGuess(t *testing.T) {
	t.Parallel()
	yes := setup(t, func(c *Config) { c.Filter = filters["says yes"]() })
	yes.insert(t, request(1, 1, 1))
	yes.wantTrips(t, 1, 1)
	if got := yes.FilterStats(); got.FalsePositives != 1 || got.Passed != 1 {
		t.Errorf("%+v", got)
	}
	no := setup(t, func(c *Config) { c.Filter = filters["says no"]() })
	no.insert(t, request(1, 1, 1))
	no.insert(t, request(1, 1, 2))
	no.wantTrips(t, 1, 0) // the insert answers for a key that was there
}

// TestKeysOfOthers: what another replica has written is not in this filter
// until it is met, and is answered right all the same.
func TestKeysOfOthers(t *testing.T) {
	t.Parallel()
	b := setup(t, nil)
	if _, err := b.model.InsertOrGet(t.Context(), []claim.Request{request(1, 1, 1)}); err != nil {
		t.Fatal(err)
	}
	found := b.insert(t, request(1, 1, 2))
	b.wantTrips(t, 1, 0)
	if found[0].Record.AttemptID[1] != 1 {
		t.Errorf("found %+v", found[0])
	}
	b.insert(t, request(1, 1, 2)) // learnt by meeting it
	b.wantTrips(t, 0, 1)
}

func TestARepeatedKeyIsRefusedHoweverItIsGuessed(t *testing.T) {
	t.Parallel()
	turn := 0
	b := setup(t, func(c *Config) { c.Filter = liar(func(claim.Key) bool { turn++; return turn%2 == 0 }) })
	_, err := b.InsertOrGet(t.Context(), []claim.Request{request(1, 1, 1), request(1, 1, 2)})
	if !errors.Is(err, storage.ErrRepeatedKey) || b.counting.Trips() != 0 {
		t.Errorf("error %v after %d trips", err, b.counting.Trips())
	}
}

func TestFailures(t *testing.T) {
	t.Parallel()
	for _, m := range []storagetest.Method{storagetest.Get, storagetest.InsertOrGet} {
		for want, fault := range map[error]storagetest.Fault{
			storage.ErrUnavailable: {Before: storage.ErrUnavailable}, storage.ErrUnknown: {After: storage.ErrUnknown},
		} {
			b := setup(t, func(c *Config) {
				c.Store = storagetest.NewFaulty(c.Store, storagetest.FaultAt(m, 0, fault))
				c.Filter = filters["says yes"]()
			})
			found, err := b.InsertOrGet(t.Context(), []claim.Request{request(1, 1, 1)})
			if err == nil {
				err = found[0].Err
			}
			if !errors.Is(err, want) {
				t.Errorf("%s: error %v, want %v", m, err, want)
			}
			failsAlone(t, m, fault, want)
		}
		b := setup(t, func(c *Config) {
			c.Store = storagetest.NewFaulty(c.Store, storagetest.FaultAt(m, 0, storagetest.Fault{
				Withhold: map[int]error{0: storage.ErrClockSuspect}, Lose: map[int]error{1: storage.ErrUnknown},
			}))
			c.Filter = filters["says yes"]()
		})
		found := b.insert(t, request(1, 1, 1), request(1, 2, 1), request(1, 3, 1))
		if !errors.Is(found[0].Err, storage.ErrClockSuspect) || !errors.Is(found[1].Err, storage.ErrUnknown) || found[2].Record.State != claim.InProgress {
			t.Errorf("%s: %+v", m, found)
		}
	}
}

// failsAlone: where a batch needs both trips, one that fails says nothing of the
// items of the other, which are answered and stored.
func failsAlone(t *testing.T, m storagetest.Method, fault storagetest.Fault, want error) {
	t.Helper()
	b := setup(t, func(c *Config) {
		c.Store = storagetest.NewFaulty(c.Store, storagetest.FaultAt(m, 0, fault))
		c.Filter = liar(func(k claim.Key) bool { return k.EventID == "2" })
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
		t.Errorf("%s fails with %v: %+v", m, want, found)
	}
}

func TestTenantShare(t *testing.T) {
	t.Parallel()
	b := setup(t, func(c *Config) { c.Capacity, c.TenantShareMax = 100, 0.25 })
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

func TestConfig(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Capacity: -1, FalsePositives: 1, MemoryMaxBytes: 1, TenantShareMax: 2, RetryAfter: -1})
	for _, field := range []string{"Store", "Capacity", "FalsePositives", "MemoryMaxBytes", "TenantShareMax", "RetryAfter"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is not reported: %v", field, err)
		}
	}
}

func TestRunEndsWithItsContext(t *testing.T) {
	t.Parallel()
	b := setup(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := b.Run(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Run: %v", err)
	}
}

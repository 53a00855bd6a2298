package doubt_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/storagetest"
)

// Under the HOLD policy, the monitor puts an expired lease in doubt, where it waits for an operator.
// The leases are granted before a restart of the embedded store. Late completions race with the
// monitor, and must succeed whichever comes first.
func TestMonitorOnTheEmbeddedStoreFindsLeasesAfterARestart(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(storagetest.Start), vfs.NewMem()
	open := func() *pebble.Store {
		s, err := pebble.Open(pebble.Config{Dir: "store", FS: fs, Clock: clock.Now})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	const n = 60
	var recs []claim.Record
	withRunningStore(t, open(), func(s *pebble.Store) {
		w := newFixtureOn(t, clock, s, s.Registry())
		var reqs []claim.Request
		for i := range n {
			reqs = append(reqs, request(fmt.Sprint("e", i), holdPolicy))
		}
		recs = w.claim(t, reqs...)
		clock.Advance(lease)
	})
	withRunningStore(t, open(), func(s *pebble.Store) {
		w := &fixture{clock: clock, store: &hookedStore{Store: s}, registry: &flakyRegistry{Registry: s.Registry()}, dispatcher: &fakeDispatcher{}, putInDoubt: map[claim.TenantID]int64{}}
		awaitLeaseIndex(t, s)
		var wg sync.WaitGroup
		wg.Go(func() { // half of the workers were only slow
			for i := 0; i < n; i += 2 {
				r := &recs[i]
				if err := checkApplied(s.Transition(t.Context(), []claim.Transition{{
					Kind: claim.Complete, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Completion: completion(),
				}})); err != nil {
					t.Errorf("a late completion of %s: %v", r.Key.EventID, err)
				}
			}
		})
		w.runMonitor(t, 3, w.withWebhook, func(c *doubt.Config) { c.Logger = nil })
		wg.Wait()
		for i := range recs {
			want := claim.InDoubt
			if i%2 == 0 {
				want = claim.Completed
			}
			w.wantState(t, recs[i].Key, want)
		}
		if len(w.dispatcher.offered) < n/2 {
			t.Errorf("%d webhook messages, want at least 30", len(w.dispatcher.offered))
		}
	})
}

// withRunningStore runs the store's background work during f, and then closes the store.
func withRunningStore(t *testing.T, s *pebble.Store, f func(*pebble.Store)) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	f(s)
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// awaitLeaseIndex waits until a store that was just opened has loaded its lease index.
func awaitLeaseIndex(t *testing.T, s *pebble.Store) {
	t.Helper()
	poll.Eventually(t, "the store to read its leases", func() bool {
		_, err := s.Lapsed(t.Context(), storage.LapseStep{Limit: 1})
		if err != nil && !errors.Is(err, storage.ErrUnavailable) {
			t.Fatal(err)
		}
		return err == nil
	})
}

// Two monitors run in virtual time, and the first stops halfway.
func TestExpiredLeaseIsInDoubtWithinOnePeriodAcrossAFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, reg := storagetest.NewModel(time.Now, time.Hour), storagetest.NewRegistryModel(time.Now)
		var cancels []context.CancelFunc
		var wg sync.WaitGroup
		for i := range 2 {
			m, err := doubt.New(doubt.Config{
				Store: store, Registry: reg, Owner: fmt.Sprint("server-", i), Clock: time.Now, Hash: func(string) string { return "" },
				TenantName: func(claim.TenantID) string { return "" },
				Pause: func(ctx context.Context, d time.Duration) error {
					select {
					case <-time.After(d):
						return nil
					case <-ctx.Done():
						return ctx.Err()
					}
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancels = append(cancels, cancel)
			wg.Go(func() {
				if err := m.Run(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		for i := range 8 {
			if i == 4 {
				cancels[0]()
				time.Sleep(6 * time.Second) // until the other monitor has taken the free shards
			}
			req := request(fmt.Sprint("e", i), holdPolicy)
			if _, err := store.InsertOrGet(t.Context(), []claim.Request{req}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(lease + doubt.PeriodDefault + time.Millisecond)
			found, err := store.Get(t.Context(), []claim.Key{req.Key})
			if err != nil || found[0].Record.State != claim.InDoubt {
				t.Errorf("after one period %s is %s, error %v; want InDoubt", req.Key.EventID, found[0].Record.State, err)
			}
		}
		cancels[1]()
		wg.Wait()
	})
}

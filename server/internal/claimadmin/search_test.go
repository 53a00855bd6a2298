package claimadmin

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// endlessStore ignores filters, and has one record with one attempt in each page. A step of a search is
// one List call. overlapped counts the large steps, above stepRecordsMin, that ran during another one.
type endlessStore struct {
	storage.Store
	perRecord         time.Duration
	large, overlapped atomic.Int32
}

func (s *endlessStore) List(_ context.Context, l storage.List) (storage.Page, error) {
	scanned := l.ScanLimitOr(stepRecordsMin)
	if scanned > stepRecordsMin {
		s.overlapped.Add(s.large.Add(1) - 1)
		defer s.large.Add(-1)
	}
	time.Sleep(time.Duration(scanned) * s.perRecord)
	return storage.Page{Records: []claim.Record{{State: claim.InDoubt, Attempt: 1}}, Cursor: []byte("more"), Scanned: scanned}, nil
}

// searchWithoutMatches runs a search whose filter matches no record of endlessStore.
func searchWithoutMatches(ctx context.Context, t *testing.T, s *Service) *matches {
	t.Helper()
	l := listing{List: storage.List{Limit: 50, Filter: storage.ListFilter{AttemptsMin: 2}}}
	found, err := s.search(ctx, &wire.Actor{Call: &interceptor.Call{}}, &l)
	if err != nil || found.nextPageToken == "" {
		t.Errorf("search = %+v, %v; want a next page token", found, err)
		return &matches{}
	}
	for rec := range found.all {
		t.Errorf("the search returned %+v, which does not match the filter", rec)
	}
	return found
}

// A search without matches scans for about searchTime, or stops before its deadline, and then returns a
// page token. In each row, the store takes perRecord for a record. The search must scan at least
// scannedMin records within tookMax.
func TestSearchFitsItsStepsToTheStoreAndTheDeadline(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		perRecord, deadline, tookMax time.Duration
		scannedMin                   uint32
	}{
		{time.Microsecond, time.Minute, searchTime + stepTime, 500_000},
		{time.Microsecond, 300 * time.Millisecond, 250 * time.Millisecond, 150_000},
		{100 * time.Microsecond, time.Minute, 2 * searchTime, 5000},
		{0, time.Minute, 0, storage.ListScanMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
			defer cancel()
			start := time.Now()
			found := searchWithoutMatches(ctx, t, New(Config{Store: &endlessStore{perRecord: c.perRecord}, Tokens: pagetoken.New(nil)}))
			if took := time.Since(start); took > c.tookMax || found.scanned < c.scannedMin {
				t.Errorf("%v per record, deadline %v: scanned %d in %v, want at least %d in at most %v", c.perRecord, c.deadline, found.scanned, took, c.scannedMin, c.tookMax)
			}
		})
	}
}

func TestSearchesTakeOneLargeStepAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &endlessStore{perRecord: time.Microsecond}
		s := New(Config{Store: store, Tokens: pagetoken.New(nil)})
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				if searchWithoutMatches(t.Context(), t, s).scanned == 0 {
					t.Error("a search made no progress")
				}
			})
		}
		if wg.Wait(); store.overlapped.Load() > 0 {
			t.Error("large steps ran at the same time")
		}
	})
}

package breaker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// stubStore responds to every call after latency. It fails the call with err, or
// else each item with itemErr.
type stubStore struct {
	storage.Store
	err     error
	itemErr error
	latency time.Duration
	calls   atomic.Int64
}

func (s *stubStore) respond(ctx context.Context, n int) ([]storage.Found, error) {
	s.calls.Add(1)
	select {
	case <-time.After(s.latency):
	case <-ctx.Done():
		return nil, storage.ErrUnknown
	}
	if s.err != nil {
		return nil, s.err
	}
	return slices.Repeat([]storage.Found{{Err: s.itemErr}}, n), nil
}

func (s *stubStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return s.respond(ctx, len(reqs))
}

func (s *stubStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return s.respond(ctx, len(swaps))
}

func (s *stubStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return s.respond(ctx, len(ts))
}

func (s *stubStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return s.respond(ctx, len(keys))
}

func TestNewRequiresAClock(t *testing.T) {
	t.Parallel()
	if b, err := New(Config{}); err == nil || b != nil {
		t.Error("New succeeded without a clock, want an error")
	}
}

func newWatchedStore(t *testing.T, s *stubStore) (*Breaker, storage.Store) {
	t.Helper()
	b, err := New(Config{Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return b, b.Watch(s)
}

// tryClaim makes one store call if the breaker admits it. Otherwise it returns
// ErrAway, the error of an open breaker.
func tryClaim(t *testing.T, b *Breaker, s storage.Store) error {
	t.Helper()
	if b.Admit(1).Refused {
		return ErrAway
	}
	_, err := s.InsertOrGet(t.Context(), make([]claim.Request, 1))
	return err
}

// An error that the store itself reports, such as full or busy, shows that it is
// reachable. Breaker.Away reports that the breaker is open.
func TestOnlyAnUnresponsiveStoreOpensTheBreaker(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		err, item error // the error of the whole call, and of each item
		opens     bool
	}{
		"unavailable":          {err: storage.ErrUnavailable, opens: true},
		"unknown":              {err: storage.ErrUnknown, opens: true},
		"unknown because full": {err: fmt.Errorf("%w: %w", storage.ErrUnknown, storage.ErrFull)},
		"busy":                 {err: storage.ErrBusy},
		"items busy":           {item: storage.ErrBusy},
		"not replicated":       {err: storage.ErrNotDurable},
		"outage after a read":  {item: storage.KeySeen(storage.ErrUnknown), opens: true},
		"deadline":             {err: context.DeadlineExceeded, opens: true},
		"unrecognized error":   {err: errors.New("?"), opens: true},
		"items unavailable":    {item: storage.ErrUnavailable, opens: true},
		"success":              {},
		"full":                 {err: storage.ErrFull},
		"items full":           {item: storage.ErrFull},
		"clock suspect":        {err: storage.ErrClockSuspect},
		"corrupt":              {err: storage.ErrDamaged},
		"closed":               {err: storage.ErrClosed},
		"repeated key":         {err: storage.ErrRepeatedKey},
		"batch too large":      {err: storage.ErrBatchTooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				inner := &stubStore{err: row.err, itemErr: row.item, latency: time.Second}
				b, s := newWatchedStore(t, inner)
				for range 3 {
					_ = tryClaim(t, b, s) // returns the row's error
				}
				if opened := b.Opened() > 0; opened != row.opens || b.Away() != row.opens {
					t.Errorf("opened: %v, want %v", opened, row.opens)
				}
				if err := tryClaim(t, b, s); errors.Is(err, ErrAway) != row.opens {
					t.Errorf("next claim = %v, want ErrAway only if the breaker is open", err)
				}
			})
		})
	}
	if !errors.Is(ErrAway, storage.ErrUnavailable) {
		t.Error("ErrAway does not wrap ErrUnavailable, which means that nothing was applied")
	}
}

// Replace and Transition finish work that was admitted earlier, so the breaker
// never rejects them.
func TestWritesOpenAndCloseTheBreakerAndReadsDoNot(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		call    func(context.Context, storage.Store) ([]storage.Found, error)
		watched bool // whether the call's result opens and closes the breaker
	}{
		"replace": {func(ctx context.Context, s storage.Store) ([]storage.Found, error) {
			return s.Replace(ctx, make([]claim.Swap, 1))
		}, true},
		"transition": {func(ctx context.Context, s storage.Store) ([]storage.Found, error) {
			return s.Transition(ctx, make([]claim.Transition, 1))
		}, true},
		"get": {func(ctx context.Context, s storage.Store) ([]storage.Found, error) {
			return s.Get(ctx, make([]claim.Key, 1))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				inner := &stubStore{err: storage.ErrUnavailable, latency: time.Second}
				b, s := newWatchedStore(t, inner)
				for range 3 {
					if _, err := row.call(t.Context(), s); errors.Is(err, ErrAway) {
						t.Error("the breaker rejected the call, want it passed to the store")
					}
				}
				if b.Away() != row.watched {
					t.Errorf("open after three failed calls = %v, want %v", b.Away(), row.watched)
				}
				for range 3 {
					_ = tryClaim(t, b, s) // failed claims open the breaker
				}
				if inner.err = nil; !b.Away() {
					t.Fatal("the breaker is closed after three failed claims")
				}
				if _, err := row.call(t.Context(), s); err != nil || b.Away() == row.watched {
					t.Errorf("after recovery: err = %v, open = %v, want nil and %v", err, b.Away(), !row.watched)
				}
			})
		})
	}
}

// An open breaker admits an occasional claim as a probe. Later probes close it, even
// if the first one hangs and the recovered store takes seconds to respond.
func TestHungProbeDoesNotKeepTheBreakerOpen(t *testing.T) {
	t.Parallel()
	for name, latency := range map[string]time.Duration{"store recovers": 0, "store recovers but is slow": 4 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				hanging := &stubStore{err: storage.ErrUnknown, latency: 5 * time.Second}
				b, s := newWatchedStore(t, hanging)
				for !b.Away() {
					_ = tryClaim(t, b, s) // fails until the breaker opens
				}
				time.Sleep(2 * time.Second) // a probe is due
				var claims sync.WaitGroup
				claim := func() { claims.Go(func() { _ = tryClaim(t, b, s) }) } // what matters is whether it closes
				claim()
				synctest.Wait() // the first probe is now hanging
				recovered := &stubStore{latency: latency}
				watchedRecovered := b.Watch(recovered)
				start := time.Now()
				for b.Away() && time.Since(start) < time.Minute {
					time.Sleep(10 * time.Millisecond)
					claims.Go(func() { _ = tryClaim(t, b, watchedRecovered) })
				}
				if took := time.Since(start); took > 2*time.Second+3*latency {
					t.Errorf("the breaker closed after %v, want at most %v", took, 2*time.Second+3*latency)
				}
				claims.Wait()
			})
		})
	}
}

// A probe that is sent while another hangs must finish before the next one is due.
func TestSecondProbeTimesOutWithinASecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, s := newWatchedStore(t, &stubStore{err: storage.ErrUnknown, latency: 5 * time.Second})
		for !b.Away() {
			_ = tryClaim(t, b, s) // fails until the breaker opens
		}
		time.Sleep(2 * time.Second)
		var first sync.WaitGroup
		first.Go(func() { _ = tryClaim(t, b, s) }) // the first probe hangs
		time.Sleep(2 * time.Second)
		start := time.Now()
		if err := tryClaim(t, b, s); errors.Is(err, ErrAway) || time.Since(start) > time.Second {
			t.Errorf("second probe took %v and returned %v, want it admitted and finished within 1s", time.Since(start), err)
		}
		first.Wait()
	})
}

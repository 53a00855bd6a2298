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

// away is a store that says one thing to every write, some time after.
type away struct {
	storage.Store
	err   error
	item  error
	takes time.Duration
	trips atomic.Int64
}

func (s *away) answer(ctx context.Context, n int) ([]storage.Found, error) {
	s.trips.Add(1)
	select {
	case <-time.After(s.takes):
	case <-ctx.Done():
		return nil, storage.ErrUnknown
	}
	if s.err != nil {
		return nil, s.err
	}
	return slices.Repeat([]storage.Found{{Err: s.item}}, n), nil
}

func (s *away) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return s.answer(ctx, len(reqs))
}

func (s *away) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return s.answer(ctx, len(swaps))
}

func (s *away) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return s.answer(ctx, len(ts))
}

func (s *away) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return s.answer(ctx, len(keys))
}

func TestConfig(t *testing.T) {
	t.Parallel()
	if b, err := New(Config{}); err == nil || b != nil {
		t.Error("a breaker without a clock is made")
	}
}

func watch(t *testing.T, s *away) (*Breaker, storage.Store) {
	t.Helper()
	b, err := New(Config{Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return b, b.Watch(s)
}

// ask makes one trip of claims, if one is let in.
func ask(t *testing.T, b *Breaker, s storage.Store) error {
	t.Helper()
	if b.Admit(1).Refused {
		return ErrAway
	}
	_, err := s.InsertOrGet(t.Context(), make([]claim.Request, 1))
	return err
}

// TestWhatIsSilence: only a store that says nothing is away.
func TestWhatIsSilence(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		err, item error
		opens     bool
	}{
		"unavailable":           {err: storage.ErrUnavailable, opens: true},
		"unknown":               {err: storage.ErrUnknown, opens: true},
		"unknown for fullness":  {err: fmt.Errorf("%w: %w", storage.ErrUnknown, storage.ErrFull)},
		"busy":                  {err: storage.ErrBusy},
		"items busy":            {item: storage.ErrBusy},
		"not replicated":        {err: storage.ErrNotDurable},
		"outage after a read":   {item: storage.KeySeen(storage.ErrUnknown), opens: true},
		"deadline":              {err: context.DeadlineExceeded, opens: true},
		"something":             {err: errors.New("?"), opens: true},
		"items unavailable":     {item: storage.ErrUnavailable, opens: true},
		"answered":              {},
		"full":                  {err: storage.ErrFull},
		"items full":            {item: storage.ErrFull},
		"clock suspect":         {err: storage.ErrClockSuspect},
		"damaged":               {err: storage.ErrDamaged},
		"closed":                {err: storage.ErrClosed},
		"a key twice":           {err: storage.ErrRepeatedKey},
		"a batch that is large": {err: storage.ErrBatchTooLarge},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				inner := &away{err: row.err, item: row.item, takes: time.Second}
				b, s := watch(t, inner)
				for range 3 {
					_ = ask(t, b, s) // what it says is the row's
				}
				if opened := b.Opened() > 0; opened != row.opens || b.Away() != row.opens {
					t.Errorf("opened: %v, want %v", opened, row.opens)
				}
				if err := ask(t, b, s); errors.Is(err, ErrAway) != row.opens {
					t.Errorf("then a claim is answered %v", err)
				}
			})
		})
	}
	if !errors.Is(ErrAway, storage.ErrUnavailable) {
		t.Error("what is not asked may have been applied")
	}
}

// TestWhoIsWatched: completions and second halves of claims open and close it and
// are never refused; reads do neither.
func TestWhoIsWatched(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		call    func(context.Context, storage.Store) ([]storage.Found, error)
		watched bool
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
				inner := &away{err: storage.ErrUnavailable, takes: time.Second}
				b, s := watch(t, inner)
				for range 3 {
					if _, err := row.call(t.Context(), s); errors.Is(err, ErrAway) {
						t.Error("it is refused")
					}
				}
				if b.Away() != row.watched {
					t.Errorf("its failures opened: %v", b.Away())
				}
				for range 3 {
					_ = ask(t, b, s) // it is away
				}
				if inner.err = nil; !b.Away() {
					t.Fatal("it is not open")
				}
				if _, err := row.call(t.Context(), s); err != nil || b.Away() == row.watched {
					t.Errorf("its answer, %v, left it open: %v", err, b.Away())
				}
			})
		})
	}
}

// TestHungProbe: a probe whose packets are lost does not keep later ones from
// finding that the store is back, and a store that takes seconds is found to be.
func TestHungProbe(t *testing.T) {
	t.Parallel()
	for name, takes := range map[string]time.Duration{"back": 0, "back and slow": 4 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				lost := &away{err: storage.ErrUnknown, takes: 5 * time.Second}
				b, s := watch(t, lost)
				for !b.Away() {
					_ = ask(t, b, s) // it is away
				}
				time.Sleep(2 * time.Second) // a probe is due
				var claims sync.WaitGroup
				claim := func() { claims.Go(func() { _ = ask(t, b, s) }) } // what matters is whether it closes
				claim()
				synctest.Wait() // it hangs, and takes its time
				back := &away{takes: takes}
				b2 := b.Watch(back)
				began := time.Now()
				for b.Away() && time.Since(began) < time.Minute {
					time.Sleep(10 * time.Millisecond)
					claims.Go(func() { _ = ask(t, b, b2) })
				}
				if took := time.Since(began); took > 2*time.Second+3*takes {
					t.Errorf("it closed after %v", took)
				}
				claims.Wait()
			})
		})
	}
}

// TestSecondProbe: a trip that shall show whether the store is back, while another
// one hangs, is over before the next is due.
func TestSecondProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, s := watch(t, &away{err: storage.ErrUnknown, takes: 5 * time.Second})
		for !b.Away() {
			_ = ask(t, b, s) // it is away
		}
		time.Sleep(2 * time.Second)
		var first sync.WaitGroup
		first.Go(func() { _ = ask(t, b, s) }) // it hangs
		time.Sleep(2 * time.Second)
		began := time.Now()
		if err := ask(t, b, s); errors.Is(err, ErrAway) || time.Since(began) > time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		first.Wait()
	})
}

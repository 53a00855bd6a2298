package breaker

import (
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/sdk/go/shared/breaker"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

type watchedStore struct {
	storage.Store
	b *Breaker
}

// Watch wraps store so that the circuit breaker observes its writes. While the breaker is open,
// InsertOrGet fails at once with ErrAway, except for occasional calls that probe whether the store
// is back.
func (b *Breaker) Watch(store storage.Store) storage.Store { return &watchedStore{store, b} }

// InsertOrGet implements storage.Store.
func (w *watchedStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	t := w.b.Begin(len(reqs))
	if t.Refused() {
		return nil, ErrAway
	}
	if limit := t.Limit(); limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	return write(ctx, t, reqs, w.Store.InsertOrGet)
}

// Replace implements storage.Store. The breaker never blocks it, because it either finishes a claim
// that the breaker already let through or applies an operator's decision.
func (w *watchedStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return write(ctx, w.b.Always(), swaps, w.Store.Replace)
}

// Transition implements storage.Store.
func (w *watchedStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return write(ctx, w.b.Always(), ts, w.Store.Transition)
}

// write runs a store call and tells the breaker whether the store responded.
func write[Q any](ctx context.Context, t breaker.RoundTrip, qs []Q, call func(context.Context, []Q) ([]storage.Found, error)) ([]storage.Found, error) {
	found, err := call(ctx, qs)
	if responded(found, err) {
		t.Answered()
	} else {
		t.Silent()
	}
	return found, err
}

// responded reports whether the store responded for at least one item.
func responded(found []storage.Found, err error) bool {
	if err != nil {
		return !isOutage(err)
	}
	for i := range found {
		if found[i].Err == nil || !isOutage(found[i].Err) {
			return true
		}
	}
	return len(found) == 0
}

// isOutage reports whether an error means that the store did not respond. The order of the cases
// matters, because an error such as ErrBusy may also match ErrUnknown or ErrUnavailable.
func isOutage(err error) bool {
	is := func(sentinels ...error) bool {
		return slices.ContainsFunc(sentinels, func(s error) bool { return errors.Is(err, s) })
	}
	switch {
	case is(storage.ErrBusy, storage.ErrNotDurable, storage.ErrFull, storage.ErrClockSuspect):
		return false
	case is(storage.ErrUnknown, storage.ErrUnavailable):
		return true
	}
	return !is(storage.ErrDamaged, storage.ErrClosed, storage.ErrRepeatedKey, storage.ErrBatchTooLarge)
}

package consumer

import (
	"context"
	"errors"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// What workers know about a source or a position has no event whose record could keep it. They share it through
// bookkeeping events, which have no effect.

const bookkeepingTimeout = 5 * time.Second

// recordStore is Warifu or an inbox.
type recordStore interface {
	// record stores the body as the event's result. Result.Replayed shows an earlier one.
	record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error)
}

// recordOnce stores the event if the handler has a store. It returns the result of an earlier call, if there was one.
func recordOnce(ctx context.Context, store recordStore, e warifu.Event, body []byte) (warifu.Stored, error) {
	if store == nil {
		return warifu.Stored{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	result, err := store.record(ctx, e, body)
	if result.Replayed {
		return result.Stored, nil
	}
	return warifu.Stored{}, err
}

func (h *serviceHandler) record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error) {
	complete := func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		if g.Unprotected { // an operator would get a finding about it
			return warifu.Completion{}, warifu.Retryable(warifu.ErrUnavailable)
		}
		return warifu.Completion{Body: body}, nil
	}
	var result warifu.Result
	err := tryEventTimes(&e, func() (err error) {
		result, err = h.client.Do(ctx, e, complete)
		return err
	})
	return result, err
}

// tryEventTimes calls claim until the server accepts the time of the bookkeeping event e. That is normally the time
// of its real event. But a real event that stays unfinished can outlast the retention. The worker's clock is
// the last resort, for a consumer that requires a time.
func tryEventTimes(e *warifu.Event, claim func() error) error {
	err := claim()
	if errors.Is(err, warifu.ErrTooOld) {
		e.Time = time.Time{}
		if err = claim(); errors.Is(err, warifu.ErrInvalid) || isRestored(err) {
			e.Time = time.Now()
			err = claim()
		}
	}
	return err
}

// isRefused reports whether no retry can record the bookkeeping event.
func isRefused(err error) bool {
	return errors.Is(err, warifu.ErrInvalid) || errors.Is(err, warifu.ErrMismatch) || errors.Is(err, warifu.ErrTooOld) || errors.Is(err, warifu.ErrInDoubt)
}

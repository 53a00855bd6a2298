package consumer

import (
	"context"
	"errors"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// Workers share what they know about a message through dummy events, which have no effect.

var errNotRecorded = errors.New("the dummy event has no completion")

// doDummy returns the event's stored completion. If there is none, it stores done, unless that is nil.
func (h *serviceHandler) doDummy(ctx context.Context, e warifu.Event, done *warifu.Completion) (warifu.Stored, error) {
	complete := func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		switch {
		case g.Unprotected: // an operator would get a finding about it
			return warifu.Completion{}, warifu.Retryable(warifu.ErrUnavailable)
		case done == nil:
			return warifu.Completion{}, warifu.Retryable(errNotRecorded)
		}
		return *done, nil
	}
	var result warifu.Result
	err := tryEventTimes(&e, func() (err error) {
		result, err = h.client.Do(ctx, e, complete)
		return err
	})
	if errors.Is(err, warifu.ErrInDoubt) { // a worker died during a call to a server that applies HOLD to dummy events
		result, err = h.client.Do(ctx, e, complete, warifu.WithRecovery(0, noEffect))
	}
	if errors.Is(err, errNotRecorded) {
		err = nil
	}
	return result.Stored, err
}

func (h *serviceHandler) record(ctx context.Context, e warifu.Event, body []byte) ([]byte, error) {
	stored, err := h.doDummy(ctx, e, &warifu.Completion{Body: body})
	return stored.Body, err
}

// tryEventTimes calls claim until the server accepts the time of the dummy event e. That is normally the time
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

// isRefused reports whether no retry can record the dummy event.
func isRefused(err error) bool {
	return errors.Is(err, warifu.ErrInvalid) || errors.Is(err, warifu.ErrMismatch) || errors.Is(err, warifu.ErrTooOld) || errors.Is(err, warifu.ErrInDoubt)
}

func noEffect(context.Context, warifu.Doubt) (warifu.Completion, bool, error) {
	return warifu.Completion{}, false, nil
}

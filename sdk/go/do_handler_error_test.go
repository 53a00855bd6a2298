package warifu

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// The outer handler may already have had an effect. So a Retryable or Reject error that it only
// passes on from an inner Do must not release or reject its own event.
func TestRetryableAndRejectApplyOnlyToTheirOwnDo(t *testing.T) {
	t.Parallel()
	passOn := func(err error) error { return fmt.Errorf("inner: %w", err) }
	const inProgress, released, completed = warifuv1.State_STATE_IN_PROGRESS, warifuv1.State_STATE_RELEASED, warifuv1.State_STATE_COMPLETED
	for _, tt := range []struct {
		name  string
		inner error             // what the inner handler returns
		outer func(error) error // what the outer handler makes of the inner Do's error
		state warifuv1.State    // of the outer event
		cause error             // of the outer error
	}{
		{"retryable", Retryable(errHandler), passOn, inProgress, errHandler},
		{"retryable, unwrapped", Retryable(errHandler), func(err error) error { return err }, inProgress, errHandler},
		{"retryable, wrapped by the inner handler", fmt.Errorf("within: %w", Retryable(errHandler)), passOn, inProgress, errHandler},
		{"rejected", Reject(Completion{Body: []byte("inner")}), passOn, inProgress, ErrRejected},
		{"rejected, unwrapped", Reject(Completion{}), func(err error) error { return err }, inProgress, ErrRejected},
		{"plain error", errHandler, passOn, inProgress, errHandler},
		{"joined", Retryable(errHandler), func(err error) error { return errors.Join(err, errOuter) }, inProgress, errOuter},
		{"outer marks it retryable", Retryable(errHandler), Retryable, released, errHandler},
		{"outer marks a rejection retryable", Reject(Completion{}), Retryable, released, ErrRejected},
		{"outer joins its own retryable error", errHandler, func(err error) error { return errors.Join(err, Retryable(errOuter)) }, released, errOuter},
		{"outer rejects", Retryable(errHandler), func(error) error { return Reject(Completion{Body: []byte("outer")}) }, completed, ErrRejected},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				r, err := c.Do(t.Context(), event("outer"), func(ctx context.Context, _ Grant) (Completion, error) {
					_, err := c.Do(ctx, event("inner"), handlerReturning(Completion{}, tt.inner))
					if IsRetryable(err) != IsRetryable(tt.inner) {
						t.Errorf("IsRetryable = %v for the inner Do's error %v, want the same as for its handler's error", IsRetryable(err), err)
					}
					return Completion{}, tt.outer(err)
				})
				if got := f.record("outer").stateOf(); got != tt.state {
					t.Errorf("the outer event is %s, want %s", got, tt.state)
				}
				if r.Accepted != (tt.state == completed) || !errors.Is(err, tt.cause) || IsRetryable(err) != (tt.state == released) {
					t.Errorf("Do = %+v, retryable %v, %v; want error %v, accepted only if completed, retryable only if released", r, IsRetryable(err), err, tt.cause)
				}
				if done := f.record("outer").completion; done != nil && string(done.GetResult()) != "outer" {
					t.Errorf("stored result = %q, want the outer handler's", done.GetResult())
				}
			})
		})
	}
}

var errOuter = errors.New("outer handler failed")

func TestReplayedRejectionOfAnInnerEventDoesNotRejectTheOuter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		if _, err := c.Record(t.Context(), event("inner"), Completion{Outcome: Rejected, Body: []byte("no")}); err != nil {
			t.Fatal(err)
		}
		r, err := c.Do(t.Context(), event("outer"), func(ctx context.Context, _ Grant) (Completion, error) {
			_, err := c.Do(ctx, event("inner"), mustNotRun(t))
			return Completion{}, err
		})
		rejected, ok := errors.AsType[*RejectedError](err)
		if r.Accepted || !ok || string(rejected.Stored.Body) != "no" {
			t.Errorf("outer Do = %+v, %v; want the inner RejectedError, not accepted", r, err)
		}
		if got := f.record("outer").stateOf(); got != warifuv1.State_STATE_IN_PROGRESS {
			t.Errorf("the outer event is %s, want it still in progress", got)
		}
	})
}

// The caller's context is canceled with the retryable error of another Do as its cause.
func TestRetryableContextCauseDoesNotMakeDoRetryable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		_, other := c.Do(t.Context(), event("other"), handlerReturning(Completion{}, Retryable(errHandler)))
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(other)
		if _, err := c.Do(ctx, event("e"), mustNotRun(t)); !IsRetryable(other) || IsRetryable(err) || !errors.Is(err, errHandler) {
			t.Errorf("Do: retryable %v, error %v; want the cause, no longer retryable", IsRetryable(err), err)
		}
	})
}

func TestDoReturnsAPlainHandlerErrorUnwrapped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		if _, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{}, errHandler)); err != errHandler { //nolint:errorlint // checks identity
			t.Errorf("Do = %#v, want the handler's error itself", err)
		}
	})
}

package warifu

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// ExpiresAt is the end of the record's retention. It is zero if the server has no completion.
func TestResultHasAnExpiryOnlyIfTheServerStoredIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		until := time.Now().Add(fakeRetention)
		for _, done := range []error{nil, Reject(Completion{})} {
			e := event(fmt.Sprint("e ", done))
			first, _ := c.Do(t.Context(), e, handlerReturning(Completion{}, done))
			again, _ := c.Do(t.Context(), e, mustNotRun(t))
			if !first.Applied || !first.ExpiresAt.Equal(until) || !again.Replayed || !again.ExpiresAt.Equal(until) {
				t.Errorf("first result %+v and replay %+v, want both to expire at %s", first, again, until)
			}
		}
		if r, err := c.Do(t.Context(), event("failed"), handlerReturning(Completion{}, errHandler)); !r.ExpiresAt.IsZero() {
			t.Errorf("failed handler: Do = %+v, %v; want no expiry", r, err)
		}
		// During the outage, the client fails open: it runs the handler unprotected, without a grant.
		f.startOutage()
		unprotected, err := c.Do(t.Context(), event("alone"), handlerReturning(Completion{}, nil))
		again, err2 := c.Do(t.Context(), event("alone"), mustNotRun(t))
		if err != nil || err2 != nil || !unprotected.Unprotected || !again.Replayed || !unprotected.ExpiresAt.IsZero() || !again.ExpiresAt.IsZero() {
			t.Errorf("during an outage: Do = %+v, %v, then %+v, %v; want an unprotected run and a replay, without an expiry", unprotected, err, again, err2)
		}
		f.endOutage()
	})
}

// WithRejections declares error types that are stored as an event's permanent outcome. That also
// works with Do: on the first run, on a replay and while failing open.
func TestDoTreatsDeclaredErrorTypesAsRejections(t *testing.T) {
	t.Parallel()
	sold := &soldOutError{Item: "snack"}
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		check := func(what string, r Result, err error) {
			t.Helper()
			var got *soldOutError
			if !errors.As(err, &got) || *got != *sold || !errors.Is(err, ErrRejected) || !r.Accepted || r.Outcome != Rejected {
				t.Errorf("%s: got %+v, %v; want an accepted rejection with the soldOutError", what, r, err)
			}
		}
		fails := handlerReturning(Completion{}, fmt.Errorf("wrapped: %w", sold))
		r, err := c.Do(t.Context(), event("e"), fails, withShopRejections)
		check("first", r, err)
		r, err = c.Do(t.Context(), event("e"), mustNotRun(t), withShopRejections)
		check("again", r, err)
		_, r, err = DoJSON(t.Context(), c, event("e"), jsonMustNotRun[int](t), withShopRejections)
		check("by DoJSON", r, err)
		f.startOutage()
		r, err = c.Do(t.Context(), event("alone"), fails, withShopRejections)
		check("unprotected", r, err)
		f.endOutage()
		if r, err := c.Do(t.Context(), event("f"), fails); r.Accepted || errors.Is(err, ErrRejected) {
			t.Errorf("undeclared error type: Do = %+v, %v; want no rejection", r, err)
		}
		_, nested := c.Do(t.Context(), event("e"), mustNotRun(t), withShopRejections)
		if r, err := c.Do(t.Context(), event("outer"), handlerReturning(Completion{}, nested), withShopRejections); r.Accepted || err == nil {
			t.Errorf("another event's rejection: Do = %+v, %v; want an error, not accepted", r, err)
		}
		if _, err := c.Do(t.Context(), event("bad"), mustNotRun(t), WithRejections(RejectionKind{})); !errors.Is(err, ErrInvalid) {
			t.Errorf("invalid declaration: Do = %v, want ErrInvalid", err)
		}
	})
}

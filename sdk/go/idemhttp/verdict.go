package idemhttp

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"

	warifu "github.com/warifu/warifu/sdk/go"
)

// ServerErrors says what becomes of a key whose handler answered 5xx.
type ServerErrors uint8

// What 5xx means for the key.
const (
	// DefaultServerErrors: LeaveServerErrors, and ReplayServerErrors in Stripe mode.
	DefaultServerErrors ServerErrors = iota
	// LeaveServerErrors: nobody knows how far the handler came, so the key is left
	// as it is: until its lease is over the next tries see 409, and then the
	// consumer's policy decides (run again, or in doubt).
	LeaveServerErrors
	// ReleaseServerErrors: a handler that answers 5xx has done nothing, and the
	// next try runs at once. Only for handlers of which that is true, such as
	// those over a transaction that is rolled back.
	ReleaseServerErrors
	// ReplayServerErrors: 5xx are stored and replayed like any response, for as
	// long as the key is remembered, as Stripe's first API does.
	ReplayServerErrors
)

var serverErrorsNames = [...]string{"DEFAULT", "LEAVE", "RELEASE", "REPLAY"}

// String names the policy.
func (s ServerErrors) String() string {
	if int(s) < len(serverErrorsNames) {
		return serverErrorsNames[s]
	}
	return "UNKNOWN"
}

// verdict is what a response means for its key.
type verdict uint8

const (
	left     verdict = iota // nobody knows what happened
	released                // nothing happened
	stored                  // it happened; replay it
	rejected                // refused for good; replay it
)

// transientStatuses depend on the caller or the moment, not on the request.
var transientStatuses = []int{
	http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestTimeout,
	http.StatusConflict, http.StatusTooEarly, http.StatusTooManyRequests,
}

// judge decides by the status alone. It is pure.
func (c *Config) judge(status int) verdict {
	final := slices.Contains(c.FinalStatuses, status)
	retry := slices.Contains(c.RetryStatuses, status) || slices.Contains(transientStatuses, status) ||
		c.Webhook != nil && status >= http.StatusMultipleChoices && status < http.StatusInternalServerError
	switch {
	case retry && !final:
		return released
	case status < http.StatusBadRequest:
		return stored
	case status < http.StatusInternalServerError, final:
		return rejected
	}
	switch c.ServerErrors {
	case ReplayServerErrors:
		return rejected
	case ReleaseServerErrors:
		return released
	case DefaultServerErrors, LeaveServerErrors:
	}
	return left
}

// scope is what the context of a request under a key carries.
type scope struct {
	grant    warifu.Grant
	outer    *scope // of another middleware around this one, or nil
	released atomic.Bool
	failed   atomic.Pointer[error]
}

type scopeKey struct{}

func scopeOf(ctx context.Context) *scope {
	s, _ := ctx.Value(scopeKey{}).(*scope)
	return s
}

// Release gives the key of the request back, whose context ctx is: the handler
// says that nothing has happened, whatever it answers, and the next try runs. For
// input that was found invalid before anything began, which is not to be
// remembered, and for 5xx of which the handler knows better than the policy. It
// reports whether ctx is of a request under a key.
func Release(ctx context.Context) bool {
	s, ok := ctx.Value(scopeKey{}).(*scope)
	if ok {
		s.released.Store(true)
	}
	return ok
}

// Fail tells why the handler of the request failed whose context ctx is, beside
// what it answers: nobody knows what happened, and the response is not stored,
// whatever its status. A [Transactional] backend goes by the error: it runs a
// transaction again that the database wants run again, unless the response has been
// flushed. It reports whether ctx is of a request under a key.
func Fail(ctx context.Context, err error) bool {
	s, ok := ctx.Value(scopeKey{}).(*scope)
	if ok && err != nil {
		s.failed.Store(&err)
	}
	return ok
}

// Grant returns the grant under which the request runs, with its fence; false when
// ctx is not of a request under a key.
func Grant(ctx context.Context) (warifu.Grant, bool) {
	s, ok := ctx.Value(scopeKey{}).(*scope)
	if !ok {
		return warifu.Grant{}, false
	}
	return s.grant, true
}

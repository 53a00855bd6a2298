package consumer

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/hooks"
	"github.com/warifu/warifu/internal/shutdown"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// bookkeepingTimeout bounds the calls that record attempts in order to detect messages that crash the
// worker.
const bookkeepingTimeout = 5 * time.Second

var finishLate = hooks.Of(&warifu.Client{}).FinishLate

// Handler deduplicates and processes events. [Service] and [Inbox] implement it. A handler
// that wraps a Service handler must forward its method Observing() bool, or observe mode still
// dead-letters messages without an ID.
type Handler interface {
	// Policy returns the consumer's policy. As long as Policy returns an error, the consumer loop
	// does not connect to the broker, unless the policy returned with the error fails open.
	Policy(ctx context.Context, name string) (warifu.Policy, error)
	// Handle must return soon after ctx ends.
	Handle(ctx context.Context, e warifu.Event, m *Message) Attempt
}

// Attempt is the outcome of one Handler.Handle call.
type Attempt struct {
	Result warifu.Result
	Err    error
	// Failed means that Err comes from the user's function and counts towards MaxAttempts.
	Failed bool
}

// Permanent marks a handler error that no retry can fix, such as an unparsable body.
// The handler must have had no effect. The loop dead-letters the message at once.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return warifu.Retryable(permanentError{err})
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

func isPermanent(err error) bool {
	return marks.Has[permanentError](err)
}

// Unavailable marks a handler error as an outage of something that the handler needs, such as
// its database. The handler must have had no effect. The loop retries the message for as long as
// the outage lasts. A recovery lookup and the functions of a [Config] can use it too.
func Unavailable(err error) error {
	if err == nil {
		return nil
	}
	return warifu.Retryable(unavailableError{err})
}

type unavailableError struct{ error }

func (e unavailableError) Unwrap() error { return e.error }

func isUnavailable(err error) bool {
	return marks.Has[unavailableError](err)
}

// Service returns a handler that deduplicates with [warifu.Client.Do]. fn follows the rules
// of [warifu.Handler]. Wrap an error in [warifu.Retryable] if fn had no effect. Otherwise the
// next attempt waits for the lease to expire or, if the consumer's policy is HOLD, for an
// operator to resolve the event. [WithRecovery] resolves it without one. fn's context continues the
// trace in the message's traceparent header.
func Service(client *warifu.Client, fn func(ctx context.Context, m *Message, g warifu.Grant) (warifu.Completion, error), opts ...warifu.ClaimOption) Handler {
	if client == nil || fn == nil {
		return nil // New rejects a nil Handler
	}
	return &serviceHandler{client: client, fn: fn, opts: opts}
}

type serviceHandler struct {
	client *warifu.Client
	fn     func(context.Context, *Message, warifu.Grant) (warifu.Completion, error)
	opts   []warifu.ClaimOption

	finished finishedRuns
}

func (h *serviceHandler) Policy(ctx context.Context, name string) (warifu.Policy, error) {
	return h.client.Policy(ctx, name)
}

func (h *serviceHandler) Handle(ctx context.Context, e warifu.Event, m *Message) Attempt {
	a := attemptOf(m)
	var ran, postponed bool
	var cancelled, unmarked error
	if a.job != nil && a.job.client.Load() == nil {
		a.job.client.Store(h.client)
	}
	if h.Observing() {
		return h.handleObserved(ctx, a, e, m)
	}
	if err := a.checkReuse(ctx, e, h.exists); err != nil {
		return Attempt{Err: err}
	}
	result, err := a.invocation.do(ctx, h.client, e, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		if m.needsRecord && g.Attempt == 1 && !g.Unprotected {
			// This message was parked or dead-lettered, so its event should have a record, yet the
			// server sees a new event. The message may have lost its original event ID, so do not
			// run it. The error must not be Retryable: that would release the claim, and a
			// redelivery would pass this check as attempt 2.
			return warifu.Completion{}, errIdentityLost
		}
		if done, ok := h.finished.before(&e, &g); ok {
			return done, nil
		}
		if postponed = g.Unprotected && a.needsProtection(); postponed {
			return warifu.Completion{}, warifu.Retryable(errCrashed)
		}
		if !h.admit(ctx, a, &e, &g) {
			return warifu.Completion{}, warifu.Retryable(errCrashed)
		}
		if a.alone && a.job.suspicion == crashedAgain && !g.Unprotected {
			crashed, unmark, err := claimMarker(ctx, h.client, a.marker(&e), g.Takeover == warifu.LeaseLapsed)
			if unmarked = err; err != nil {
				return warifu.Completion{}, warifu.Retryable(errCrashed)
			}
			defer unmark()
			// After a run of its own, the job may be looking at its own lost release.
			crashed = crashed && !a.job.noCrashSince && a.job.survived == 0
			a.job.survived = a.number
			if unmarked = h.judgeIsolatedRun(ctx, a, &e, crashed); unmarked != nil || a.declined {
				return warifu.Completion{}, warifu.Retryable(errCrashed)
			}
		}
		if done, ok := h.finished.before(&e, &g); ok { // the earlier run may have ended while this one waited for isolation
			return done, nil
		}
		defer func() { ran, cancelled = true, context.Cause(ctx) }()
		return h.run(ctx, a, &e, m, &g)
	}, h.claimOptions(a, &e, m)...)
	h.finished.update(&e, a.number, &result)
	if ran && a.job != nil {
		a.job.survived = a.number
	}
	failed := ran && !result.Applied
	if a.outcomeUnknown = failed && !warifu.IsRetryable(err); failed || a.declined {
		a.record = h.record
	}
	switch {
	case postponed:
		return Attempt{Err: warifu.ErrInProgress}
	case unmarked != nil:
		a.unmarked = true
		return Attempt{Err: unmarked}
	case isUnavailable(a.lookupErr):
		return Attempt{Err: a.lookupErr, Failed: true}
	case failed && errors.Is(cancelled, marks.ErrHoldMax):
		err = fmt.Errorf("%w: %w: %w", ErrHandlerTimeout, marks.ErrHoldMax, err)
	case failed && errors.Is(cancelled, warifu.ErrLeaseLost):
		// An outage interrupted the handler; the message is not at fault.
		return Attempt{Err: cancelled}
	}
	return Attempt{Result: result, Err: err, Failed: failed}
}

func (h *serviceHandler) run(ctx context.Context, a *attempt, e *warifu.Event, m *Message, g *warifu.Grant) (warifu.Completion, error) {
	return supervise(ctx, a, func(ctx context.Context, started func()) (done warifu.Completion, err error) {
		defer recoverTo(&err)
		started()
		if done, err = h.fn(ctx, m, *g); err == nil {
			h.finished.put(e, g.Attempt, done)
		}
		return done, err
	}, func(done warifu.Completion, err error) {
		if err := finishLate(h.client, ctx, g, done, err, h.opts); err != nil {
			a.job.log().ErrorContext(ctx, "warifu: an abandoned handler finished, and its effect may repeat", "error", err)
		}
	})
}

// Inbox returns a handler that deduplicates with [inbox.Run]. It commits fn's writes and
// the event's record in one transaction. Any error rolls the transaction back, so fn needs no
// warifu.Retryable.
func Inbox[T any](in *inbox.Inbox, db sqltx.DB[T], fn func(ctx context.Context, m *Message, tx T) (warifu.Completion, error)) Handler {
	if in == nil || fn == nil {
		return nil // New rejects a nil Handler
	}
	return &inboxHandler[T]{in, db, fn}
}

type inboxHandler[T any] struct {
	inbox *inbox.Inbox
	db    sqltx.DB[T]
	fn    func(context.Context, *Message, T) (warifu.Completion, error)
}

func (h *inboxHandler[T]) Policy(ctx context.Context, name string) (warifu.Policy, error) {
	tx, err := h.db.Begin(ctx)
	if err != nil {
		return warifu.Policy{}, fmt.Errorf("connect to the inbox database: %w", err)
	}
	cfg := h.inbox.Config()
	// An inbox has no redelivery window. Report its retention as the window, because Consumer.Check
	// validates Config.ParkDelay against that field.
	return warifu.Policy{Consumer: name, Window: cfg.Retention, Retention: cfg.Retention}, tx.Rollback(ctx)
}

func (h *inboxHandler[T]) Handle(ctx context.Context, e warifu.Event, m *Message) Attempt {
	a := attemptOf(m)
	if err := a.checkReuse(ctx, e, h.exists); err != nil {
		return Attempt{Err: err}
	}
	if !a.mayHaveCrashed() {
		return h.run(ctx, a, &e, m)
	}
	if _, busy := a.job.counting.LoadOrStore(e.ID, true); busy {
		return Attempt{Err: warifu.ErrInProgress} // otherwise the attempt that is still running would look like a crash
	}
	defer a.job.counting.Delete(e.ID)
	// Add 1 to the event's count of unfinished attempts now, and subtract it afterwards. A crash
	// skips the subtraction, so the next delivery can tell. The count needs its own transaction,
	// because a crash rolls back the handler's.
	count, err := h.addAttempts(ctx, &e, 1)
	if err != nil {
		return h.run(ctx, a, &e, m) // run reports the error if the database is down
	}
	result := Attempt{Err: errCrashed}
	if a.admitCount(count - 1) {
		result = h.run(ctx, a, &e, m)
	} else {
		a.record = h.record
	}
	// Normally, subtract only this attempt. Subtract the earlier crashes too once they no longer
	// matter: the handler returned an error instead of crashing, the event was accepted, or the
	// message is about to be dead-lettered for those crashes.
	finished := 1
	if result.Failed || result.Result.Accepted || a.job.suspicion == crashedParked {
		finished = count
	}
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	_, _ = h.addAttempts(ctx, &e, -finished) // after an error, the leftover count expires with the retention
	return result
}

func (h *inboxHandler[T]) addAttempts(ctx context.Context, e *warifu.Event, delta int) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	return attempts.Add(ctx, h.inbox, h.db, e.Consumer, e.ID, delta)
}

func (h *inboxHandler[T]) record(ctx context.Context, e warifu.Event, body []byte) ([]byte, error) {
	result, err := inbox.Run(ctx, h.inbox, h.db, e, func(context.Context, T) (warifu.Completion, error) { return warifu.Completion{Body: body}, nil })
	return result.Body, err
}

func (h *inboxHandler[T]) run(ctx context.Context, a *attempt, e *warifu.Event, m *Message) Attempt {
	var ran atomic.Bool
	a.rolledBack = true
	result, err := supervise(ctx, a, func(ctx context.Context, started func()) (warifu.Result, error) {
		return inbox.Run(ctx, h.inbox, h.db, *e, func(ctx context.Context, tx T) (_ warifu.Completion, err error) {
			ran.Store(true)
			defer recoverTo(&err)
			started()
			return h.fn(ctx, m, tx)
		})
	}, nil)
	if err != nil {
		a.record = h.record
	}
	// A failed commit counts as a handler failure. Otherwise a violation of a deferred constraint
	// would be retried forever.
	return Attempt{Result: result, Err: err, Failed: ran.Load() && !result.Accepted}
}

func recoverTo(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
	}
}

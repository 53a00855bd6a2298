package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync/atomic"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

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
	if a.job != nil && a.job.client.Load() == nil {
		a.job.client.Store(h.client)
	}
	if h.Observing() {
		return h.handleObserved(ctx, a, e, m)
	}
	a.update(func() { a.records = h })
	if err := a.checkReuse(ctx, e, h.exists); err != nil {
		return Attempt{Err: err}
	}
	if carried := a.carried(&e); carried != nil {
		if err := h.sendCarried(ctx, &e, carried); err != nil {
			return Attempt{Err: err}
		}
	}
	var run grantedRun
	result, err := a.invocation.do(ctx, h.client, e, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		return h.handleGrant(ctx, a, &e, m, &g, &run)
	}, h.claimOptions(a, m)...)
	h.finished.update(&e, &run.grant, &result)
	a.noteFinished(&e, result.Accepted, &h.finished)
	failed := run.ran && !result.Applied
	a.update(func() { a.outcomeUnknown = failed && !warifu.IsRetryable(err) })
	switch {
	case run.postponedBy != nil:
		return Attempt{Err: run.postponedBy}
	case isUnavailable(a.lookupErr):
		return Attempt{Err: a.lookupErr, Failed: true}
	case failed && errors.Is(run.cancelled, marks.ErrHoldMax):
		err = fmt.Errorf("%w: %w: %w", ErrHandlerTimeout, marks.ErrHoldMax, err)
	case failed && errors.Is(run.cancelled, warifu.ErrLeaseLost):
		// An outage interrupted the handler; the message is not at fault.
		return Attempt{Err: run.cancelled}
	}
	return Attempt{Result: result, Err: err, Failed: failed}
}

// grantedRun is what happened under a grant.
type grantedRun struct {
	grant                  warifu.Grant // zero if an earlier run's completion was stored
	ran                    bool
	cancelled, postponedBy error
}

func (h *serviceHandler) handleGrant(ctx context.Context, a *attempt, e *warifu.Event, m *Message, g *warifu.Grant, run *grantedRun) (warifu.Completion, error) {
	if m.needsRecord && g.Attempt == 1 && !g.Unprotected {
		// This message was parked or dead-lettered, so its event should have a record, yet the
		// server sees a new event. The message may have lost its original event ID, so do not
		// run it. The error must not be Retryable: that would release the claim, and a
		// redelivery would pass this check as attempt 2.
		return warifu.Completion{}, errIdentityLost
	}
	if g.Takeover == warifu.LeaseLapsed {
		a.awaitCarried(ctx, h, *e)
	}
	if done, ok := h.earlierCompletion(a, e, g); ok {
		return done, nil
	}
	run.grant = *g
	effect, admitted := a.admitGrant(ctx, admission{handler: h, event: e}, g)
	if admitted.releaseMarker != nil {
		defer admitted.releaseMarker()
	}
	if effect.Kind == delivery.Postpone {
		run.postponedBy = cmp.Or(admitted.postponedBy, warifu.ErrInProgress)
	}
	if effect.Kind != delivery.Run {
		return warifu.Completion{}, warifu.Retryable(errCrashed)
	}
	if effect.Lapsed {
		g.Takeover = warifu.LeaseLapsed
	}
	if done, ok := h.earlierCompletion(a, e, g); ok { // the earlier run may have ended while this one waited for isolation
		return done, nil
	}
	defer func() { run.ran, run.cancelled = true, context.Cause(ctx) }()
	return h.run(ctx, a, e, m, g)
}

// earlierCompletion returns that of a run that finished before the grant, on this worker or on one that has stopped.
func (h *serviceHandler) earlierCompletion(a *attempt, e *warifu.Event, g *warifu.Grant) (warifu.Completion, bool) {
	if carried := a.carried(e); carried != nil && g.Attempt > 1 { // attempt 1 belongs to a new record
		return carried.completion(), true
	}
	return h.finished.before(e, g)
}

func (h *serviceHandler) run(ctx context.Context, a *attempt, e *warifu.Event, m *Message, g *warifu.Grant) (warifu.Completion, error) {
	return supervise(ctx, a, func(ctx context.Context, started func()) (done warifu.Completion, err error) {
		defer recoverTo(&err)
		started()
		if done, err = h.fn(ctx, m, *g); err == nil {
			h.finished.put(e, g, done)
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
	a.update(func() { a.records, a.rolledBack = h, true })
	if err := a.checkReuse(ctx, e, h.exists); err != nil {
		return Attempt{Err: err}
	}
	if !a.counted {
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
	effect, _ := a.admit(ctx, admission{}, &delivery.Input{Kind: delivery.Counted, Unfinished: count - 1})
	if effect.Kind == delivery.Run {
		result = h.run(ctx, a, &e, m)
	}
	// Normally, subtract only this attempt. Subtract the earlier crashes too once they no longer
	// matter: the handler returned an error instead of crashing, the event was accepted, or the
	// message is about to be dead-lettered for those crashes.
	finished := 1
	if result.Failed || result.Result.Accepted || effect.Kind == delivery.Reject {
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

func (h *inboxHandler[T]) record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error) {
	return inbox.Run(ctx, h.inbox, h.db, e, func(context.Context, T) (warifu.Completion, error) { return warifu.Completion{Body: body}, nil })
}

func (h *inboxHandler[T]) run(ctx context.Context, a *attempt, e *warifu.Event, m *Message) Attempt {
	var ran atomic.Bool
	result, err := supervise(ctx, a, func(ctx context.Context, started func()) (warifu.Result, error) {
		return inbox.Run(ctx, h.inbox, h.db, *e, func(ctx context.Context, tx T) (_ warifu.Completion, err error) {
			ran.Store(true)
			defer recoverTo(&err)
			started()
			return h.fn(ctx, m, tx)
		})
	}, nil)
	// A failed commit counts as a handler failure. Otherwise a violation of a deferred constraint
	// would be retried forever.
	return Attempt{Result: result, Err: err, Failed: ran.Load() && !result.Accepted}
}

func recoverTo(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
	}
}

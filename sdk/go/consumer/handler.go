package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
)

var clientHooks = hooks.Of(&warifu.Client{})

// Handler deduplicates and processes events. [Service] and [Inbox] implement it. A handler
// that wraps a Service handler must forward its method Observing() bool, or observe mode still
// dead-letters messages without an ID. One that wraps [ServiceBatch] or [InboxBatch] needs
// Config.BatchSize, and its batches have one message of each order key.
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
	return warifu.Retryable(marks.UnavailableError{Err: err})
}

func isUnavailable(err error) bool {
	return marks.Has[marks.UnavailableError](err)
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
	client  *warifu.Client
	fn      func(context.Context, *Message, warifu.Grant) (warifu.Completion, error)
	batch   *bulk.Handler[grantedMessage, warifu.Completion] // set instead of fn
	opts    []warifu.ClaimOption
	invalid error // why opts are unusable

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
	handle := h.handleClaimed
	switch {
	case h.invalid != nil:
		return Attempt{Err: h.invalid}
	case h.Observing():
		handle = h.handleObserved
	}
	result := handle(ctx, a, e, m)
	if h.batch != nil && marks.Has[bulk.NotRunError](result.Err) {
		return a.retryAlone()
	}
	return result
}

func (h *serviceHandler) handleClaimed(ctx context.Context, a *attempt, e warifu.Event, m *Message) Attempt {
	a.update(func() { a.records = h })
	if err := h.checkReuse(ctx, a, e); err != nil {
		return Attempt{Err: err}
	}
	if m.needsRecord { // a claim would create the record, and a redelivery would then pass this check
		if found, err := h.hasRecord(ctx, &e); !found {
			return Attempt{Err: cmp.Or(err, errIdentityLost)}
		}
	}
	gate, carried := a.gate(), a.carried(&e)
	if carried != nil {
		if err := h.sendCarried(ctx, &e, carried); err != nil {
			return Attempt{Err: err}
		}
	}
	if gate != nil && (carried.isOf(&e) || h.finished.find(&e) != nil) {
		gate = nil // the grant only stores that completion
	}
	unreported := a.resendReport(ctx, h)
	var run grantedRun
	result, err := h.do(ctx, a, &e, m, gate, &run)
	h.finished.update(&e, &run.grant, &result)
	a.noteFinished(&e, result.Accepted, &h.finished)
	failed := run.ran && !result.Applied
	a.update(func() { a.outcomeUnknown = failed && !warifu.IsRetryable(err) })
	switch {
	case gate == nil:
	case gate.Deferred && unreported != nil:
		return Attempt{Err: unreported}
	case gate.Deferred:
		a.noteDeferral(&gate.Found)
	case failed && !run.grant.Unprotected:
		failure := progress.Failure{Release: warifu.IsRetryable(err), Steps: gate.Unconfirmed}
		a.noteFailure(ctx, h, &run.grant, &gate.Found, failure)
	}
	switch {
	case failed && leftStepOpen(err):
		return Attempt{Err: err} // only a lookup or an operator can go on, so the run does not count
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

func leftStepOpen(err error) bool {
	call, ok := marks.Find[*warifu.Error](err)
	return ok && call.Reason == marks.ReasonStepOpen
}

func (h *serviceHandler) do(ctx context.Context, a *attempt, e *warifu.Event, m *Message, gate *progress.Claim, run *grantedRun) (warifu.Result, error) {
	granted := func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		return h.handleGrant(ctx, a, e, m, &g, run)
	}
	if a.invocation != nil {
		return a.invocation.do(ctx, h.client, *e, granted, h.claimOptions(a, m)...)
	}
	return clientHooks.DoGated(h.client, ctx, e, granted, h.claimOptions(a, m), gate)
}

func (h *serviceHandler) save(ctx context.Context, g *warifu.Grant, f *progress.Failure) error {
	return clientHooks.Save(h.client, ctx, g, *f)
}

// grantedRun is what happened under a grant.
type grantedRun struct {
	grant     warifu.Grant // zero if an earlier run's completion was stored
	ran       bool
	cancelled error
}

func (h *serviceHandler) handleGrant(ctx context.Context, a *attempt, e *warifu.Event, m *Message, g *warifu.Grant, run *grantedRun) (warifu.Completion, error) {
	if m.needsRecord && g.Attempt == 1 && !g.Unprotected {
		// The record has expired since it was found. The error must not be Retryable, or a redelivery would be granted at once.
		return warifu.Completion{}, errIdentityLost
	}
	if done, ok := h.earlierCompletion(a, e, g); ok {
		return done, nil
	}
	// A grant describes only the attempt before it. A release of an unused grant can hide an expired lease.
	if a.job != nil && !a.ranBefore && g.Attempt > 2 {
		g.Takeover = warifu.LeaseLapsed
	}
	run.grant = *g
	defer func() { run.ran, run.cancelled = true, context.Cause(ctx) }()
	return h.run(ctx, a, e, m, g)
}

// earlierCompletion returns that of a run that finished before the grant, on this worker or on one that has stopped.
func (h *serviceHandler) earlierCompletion(a *attempt, e *warifu.Event, g *warifu.Grant) (warifu.Completion, bool) {
	if carried := a.carried(e); carried.isOf(e) && g.Attempt > 1 { // attempt 1 belongs to a new record
		return carried.completion(), true
	}
	return h.finished.before(e, g)
}

func (h *serviceHandler) run(ctx context.Context, a *attempt, e *warifu.Event, m *Message, g *warifu.Grant) (warifu.Completion, error) {
	return supervise(ctx, a, func(ctx context.Context, started func()) (done warifu.Completion, err error) {
		defer recoverTo(&err)
		if h.batch != nil {
			done, err = h.runInBatch(ctx, a, grantedMessage{e, m, g, started})
		} else {
			started()
			done, err = h.fn(ctx, m, *g)
		}
		if err == nil {
			h.finished.put(e, g, done)
		}
		return done, err
	}, func(done warifu.Completion, err error) {
		if err := clientHooks.FinishLate(h.client, ctx, g, done, err, h.opts); err != nil {
			a.job.log().ErrorContext(ctx, "warifu: an abandoned handler finished, and its effect may repeat", "error", err)
		}
	})
}

func recoverTo(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
	}
}

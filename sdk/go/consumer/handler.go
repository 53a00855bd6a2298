package consumer

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Handler deduplicates and processes events. [Service] and [Inbox] implement it.
type Handler interface {
	// Policy returns the consumer's policy. The loop does not connect to the broker
	// while it returns an error, unless the returned policy fails open.
	Policy(ctx context.Context, name string) (warifu.Policy, error)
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

// Service returns a handler that deduplicates with [warifu.Client.Do]. fn follows the rules
// of [warifu.Handler]. Wrap an error in [warifu.Retryable] if fn had no effect. Otherwise the
// next attempt waits for the lease to expire or, if the consumer's policy is HOLD, for an
// operator to resolve the event.
func Service(client *warifu.Client, fn func(ctx context.Context, m *Message, g warifu.Grant) (warifu.Completion, error), opts ...warifu.ClaimOption) Handler {
	if client == nil || fn == nil {
		return nil // New reports it
	}
	return &serviceHandler{client, fn, opts}
}

type serviceHandler struct {
	client *warifu.Client
	fn     func(context.Context, *Message, warifu.Grant) (warifu.Completion, error)
	opts   []warifu.ClaimOption
}

func (h *serviceHandler) Policy(ctx context.Context, name string) (warifu.Policy, error) {
	return h.client.Policy(ctx, name)
}

func (h *serviceHandler) Handle(ctx context.Context, e warifu.Event, m *Message) Attempt {
	var ran bool
	var cancelled error
	result, err := h.client.Do(ctx, e, func(ctx context.Context, g warifu.Grant) (_ warifu.Completion, err error) {
		defer func() { ran, cancelled = true, context.Cause(ctx) }()
		defer recoverTo(&err)
		m.granted()
		if m.needsRecord && g.Attempt == 1 && !g.Unprotected {
			// Not Retryable: after a release, a redelivery would pass as the second attempt.
			return warifu.Completion{}, errIdentityLost
		}
		return h.fn(ctx, m, g)
	}, h.opts...)
	failed := ran && !result.Applied
	if failed && errors.Is(cancelled, warifu.ErrLeaseLost) {
		// An outage interrupted the handler; the message is not at fault.
		return Attempt{Err: cancelled}
	}
	return Attempt{Result: result, Err: err, Failed: failed}
}

// Inbox returns a handler that deduplicates with [inbox.Run]. It commits fn's writes and
// the event's record in one transaction.
func Inbox[T any](in *inbox.Inbox, db sqltx.DB[T], fn func(ctx context.Context, m *Message, tx T) (warifu.Completion, error)) Handler {
	if in == nil || fn == nil {
		return nil // New reports it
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
	// The inbox keeps a record for its retention, so that also covers parking.
	return warifu.Policy{Consumer: name, Window: cfg.Retention, Retention: cfg.Retention}, tx.Rollback(ctx)
}

func (h *inboxHandler[T]) Handle(ctx context.Context, e warifu.Event, m *Message) Attempt {
	ran := false
	result, err := inbox.Run(ctx, h.inbox, h.db, e, func(ctx context.Context, tx T) (_ warifu.Completion, err error) {
		ran = true
		defer recoverTo(&err)
		m.granted()
		return h.fn(ctx, m, tx)
	})
	// A failed commit counts too: a deferred constraint would otherwise retry forever.
	return Attempt{Result: result, Err: err, Failed: ran && !result.Accepted}
}

func recoverTo(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
	}
}

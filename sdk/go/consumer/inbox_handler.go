package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// noAttemptID fills the place of an attempt ID in a parked copy's report. An inbox only numbers its attempts.
const noAttemptID = "00000000-0000-0000-0000-000000000000"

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
	gate := a.gate()
	switch {
	case gate == nil:
		return h.run(ctx, a, &e, m)
	case a.claim.Counted:
		return h.runCounted(ctx, a, &e, m, gate)
	}
	// A first delivery does not look at the side row, so that a healthy message costs one transaction.
	result := h.run(ctx, a, &e, m)
	if result.Failed {
		ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
		defer cancel()
		if found, err := h.sideRow(e.Consumer, e.ID).Join(ctx); err == nil { // or else the delivery counts alone
			h.noteFailure(ctx, a, &e, &found)
		}
	}
	return result
}

// runCounted counts the attempt as a crash before it starts, and takes that back afterwards. The count needs its own
// transaction, because a crash rolls back the handler's.
func (h *inboxHandler[T]) runCounted(ctx context.Context, a *attempt, e *warifu.Event, m *Message, gate *progress.Claim) Attempt {
	if _, busy := a.job.counting.LoadOrStore(e.ID, true); busy {
		return Attempt{Err: warifu.ErrInProgress} // otherwise the attempt that is still running would look like a crash
	}
	defer a.job.counting.Delete(e.ID)
	row := h.sideRow(e.Consumer, e.ID)
	switch err := h.begin(ctx, a, row, gate); {
	case err != nil && gate.FailClosed:
		return Attempt{Err: err}
	case err != nil:
		return h.run(ctx, a, e, m) // run reports the error if the database is down
	case gate.Deferred:
		return h.confirmDeferral(ctx, a, e, &gate.Found)
	}
	result := h.run(ctx, a, e, m)
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	switch { // after an error, the row expires with the retention
	case result.Failed:
		h.noteFailure(ctx, a, e, &gate.Found)
	case result.Result.Accepted:
		_ = row.Delete(ctx)
	default:
		_ = row.Withdraw(ctx)
	}
	return result
}

func (h *inboxHandler[T]) begin(ctx context.Context, a *attempt, row attempts.Row[T], gate *progress.Claim) error {
	if err := a.resendReport(ctx, h); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	return row.Begin(ctx, gate)
}

// confirmDeferral asks the event's own record. The side row knows neither of a first delivery that has completed the
// event, nor whether an attempt on another worker is still running.
func (h *inboxHandler[T]) confirmDeferral(ctx context.Context, a *attempt, e *warifu.Event, found *progress.Progress) Attempt {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	switch result, err := h.lookUp(ctx, e); {
	case errors.Is(err, context.DeadlineExceeded):
		return Attempt{Err: warifu.ErrInProgress}
	case !errors.Is(err, errNoRecord):
		return Attempt{Result: result, Err: err}
	}
	a.noteDeferral(found)
	return Attempt{Err: warifu.ErrInProgress}
}

func (h *inboxHandler[T]) noteFailure(ctx context.Context, a *attempt, e *warifu.Event, found *progress.Progress) {
	g := warifu.Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: noAttemptID, Fence: int64(found.Attempt), Attempt: found.Attempt}
	a.noteFailure(ctx, h, &g, found, progress.Failure{Release: true})
}

func (h *inboxHandler[T]) save(ctx context.Context, g *warifu.Grant, f *progress.Failure) error {
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	return h.sideRow(g.Consumer, g.EventID).Save(ctx, g.Fence, f)
}

func (h *inboxHandler[T]) sideRow(consumer, eventID string) attempts.Row[T] {
	return attempts.Row[T]{Inbox: h.inbox, DB: h.db, Consumer: consumer, EventID: eventID}
}

func (h *inboxHandler[T]) record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error) {
	return inbox.Run(ctx, h.inbox, h.db, e, func(context.Context, T) (warifu.Completion, error) { return warifu.Completion{Body: body}, nil })
}

var errNoRecord = errors.New("the event has no record")

// lookUp returns the event's stored result, or errNoRecord. It waits for an attempt that is running.
func (h *inboxHandler[T]) lookUp(ctx context.Context, e *warifu.Event) (warifu.Result, error) {
	return inbox.Run(ctx, h.inbox, h.db, *e, func(context.Context, T) (warifu.Completion, error) { return warifu.Completion{}, errNoRecord })
}

func (h *inboxHandler[T]) exists(ctx context.Context, _ *attempt, e warifu.Event) (bool, error) {
	_, err := h.lookUp(ctx, &e)
	if errors.Is(err, errNoRecord) {
		return false, nil
	}
	return err == nil, err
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

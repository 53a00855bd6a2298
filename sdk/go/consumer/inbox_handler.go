package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/attempts"
	"github.com/warifu/warifu/sdk/go/internal/leases"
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
	return &inboxHandler[T]{in, db, noBatches, func(ctx context.Context, items []Item, tx T) error {
		done, err := fn(ctx, items[0].Message, tx)
		if err == nil {
			items[0].Complete(done)
		}
		return err
	}}
}

// InboxBatch is [Inbox] for many messages in one transaction. The loop gathers up to Config.BatchSize
// messages, and fn gets the new ones in the order of their arrival. fn follows the rules of
// [inbox.RunBatch]. An item's error can also be [Permanent] or [Unavailable].
func InboxBatch[T any](in *inbox.Inbox, db sqltx.DB[T], fn func(ctx context.Context, items []Item, tx T) error) Handler {
	if in == nil || fn == nil {
		return nil // New rejects a nil Handler
	}
	return &inboxHandler[T]{in, db, inboxBatches, fn}
}

type inboxHandler[T any] struct {
	inbox *inbox.Inbox
	db    sqltx.DB[T]
	kind  batching
	fn    func(context.Context, []Item, T) error
}

func (h *inboxHandler[T]) batching() batching { return h.kind }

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
	c := &inboxCall{attempt: a, event: e, message: m}
	gate := a.gate()
	if gate != nil {
		c.gate, c.counts, c.reuse = *gate, a.claim.Counted, a.job.reuse
		c.lane = a.job.window.laneOf(a.job)
	}
	if c.counts {
		err := a.resendReport(ctx, h)
		if err != nil && gate.FailClosed {
			return Attempt{Err: err}
		}
		c.counts = err == nil
	}
	h.call(ctx, c)
	switch {
	case c.state == deferred:
		return h.confirmDeferral(ctx, a, &e, &c.gate.Found)
	case c.state == inconclusive:
		return a.retryAlone()
	case !c.result.Failed || gate == nil:
		return c.result
	}
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	if c.counted {
		h.noteFailure(ctx, a, &e, &c.gate.Found)
	} else if found, err := h.sideRows(eventKey(&e)).Join(ctx); err == nil { // or else the delivery counts alone
		h.noteFailure(ctx, a, &e, &found)
	}
	return c.result
}

// call returns once c is no longer pending.
func (h *inboxHandler[T]) call(ctx context.Context, c *inboxCall) {
	if h.kind == inboxBatches {
		if c.done = make(chan struct{}); c.attempt.submit(ctx, task{handler: h, call: c}) {
			<-c.done
			return
		}
	}
	h.process(ctx, []*inboxCall{c})
}

func (h *inboxHandler[T]) runBatch(ctx context.Context, tasks []task) {
	claim := tasks[0].call.attempt.claim
	room := tasks[0].call.attempt.job.cfg.batchSize(claim.Isolation) - len(tasks)
	for i, n := 0, len(tasks); i < n; i++ {
		first := tasks[i].call.attempt.job
		for _, c := range first.window.followers(first, room) {
			c.gate.CrashesMax = claim.Gate.CrashesMax // one crash has usually interrupted them all
			tasks, room = append(tasks, task{arrival: c.follower.arrival, call: c}), room-1
		}
	}
	slices.SortFunc(tasks, byArrival)
	calls := make([]*inboxCall, len(tasks))
	for i := range tasks {
		calls[i] = tasks[i].call
	}
	h.process(ctx, calls)
	for _, c := range slices.Backward(calls) { // a follower needs its result before it gets its turn
		if c.follower != nil {
			c.follower.window.noteAhead(c)
		} else {
			close(c.done)
		}
	}
}

// confirmDeferral asks the event's own record. The side row knows neither of a first delivery that has completed the
// event, nor whether an attempt on another worker is still running.
func (h *inboxHandler[T]) confirmDeferral(ctx context.Context, a *attempt, e *warifu.Event, found *progress.Progress) Attempt {
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	switch r := h.lookUp(ctx, *e)[0]; {
	case errors.Is(r.Err, context.DeadlineExceeded):
		return Attempt{Err: warifu.ErrInProgress}
	case !errors.Is(r.Err, errNoRecord):
		return Attempt{Result: r.Result, Err: r.Err}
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
	return h.sideRows(leases.Key{Consumer: g.Consumer, EventID: g.EventID}).Save(ctx, g.Fence, f)
}

func (h *inboxHandler[T]) sideRows(events ...leases.Key) attempts.Rows[T] {
	return attempts.Rows[T]{Inbox: h.inbox, DB: h.db, Events: events}
}

func (h *inboxHandler[T]) record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error) {
	return inbox.Run(ctx, h.inbox, h.db, e, func(context.Context, T) (warifu.Completion, error) { return warifu.Completion{Body: body}, nil })
}

var errNoRecord = errors.New("the event has no record")

// lookUp returns each event's stored result, or errNoRecord. It waits for attempts that are running.
func (h *inboxHandler[T]) lookUp(ctx context.Context, events ...warifu.Event) []warifu.BatchResult {
	for i := range events {
		events[i].OrderKey = ""
	}
	return inbox.RunBatch(ctx, h.inbox, h.db, events, func(_ context.Context, items []warifu.Item, _ T) error {
		for i := range items {
			items[i].Fail(errNoRecord)
		}
		return nil
	})
}

func (h *inboxHandler[T]) exists(ctx context.Context, _ *attempt, e warifu.Event) (bool, error) {
	err := h.lookUp(ctx, e)[0].Err
	if errors.Is(err, errNoRecord) {
		return false, nil
	}
	return err == nil, err
}

package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

var newItem = hooks.Of(&warifu.Client{}).NewItem

// RunBatch is [Run] for many events. One transaction records them, and passes the new ones to handler,
// which must report on each item. The number of statements does not depend on the number of events.
// RunBatch returns one result for each event, in order. Pass each to [Disposition].
//
// If an item fails, is rejected or has no report, the transaction is rolled back, and handler runs
// again without it. If handler itself or the commit fails, RunBatch splits the events and runs each
// half in its own transaction, until the bad event is alone. So handler can see an event several
// times, but only one of those runs is committed.
//
// An event that is in the list twice runs once. After an event has failed, the later ones with its
// [warifu.Event.OrderKey] get [warifu.ErrBlocked]. docs/reference/batches.md in the repository has all the rules.
func RunBatch[T any](ctx context.Context, in *Inbox, db sqltx.DB[T], events []warifu.Event,
	handler func(ctx context.Context, items []warifu.Item, tx T) error,
) []warifu.BatchResult {
	if handler == nil {
		return slices.Repeat([]warifu.BatchResult{{Err: fmt.Errorf("inbox: %w", errNoHandler)}}, len(events))
	}
	return runBatch(ctx, in, db, events, func(tx T) entriesHandler {
		return func(ctx context.Context, entries []*entry, reports []bulk.Report[warifu.Completion]) error {
			items := make([]warifu.Item, len(entries))
			for i, e := range entries {
				items[i] = newItem(e.index, e.event, &warifu.Grant{}, &reports[i])
			}
			return handler(ctx, items, tx)
		}
	})
}

// batch is one call of Run or RunBatch.
type batch[T any] struct {
	in      *Inbox
	db      sqltx.DB[T]
	handler func(tx T) entriesHandler
	entries []entry
}

func runBatch[T any](ctx context.Context, in *Inbox, db sqltx.DB[T], events []warifu.Event, handler func(T) entriesHandler) []warifu.BatchResult {
	b := batch[T]{in: in, db: db, handler: handler, entries: make([]entry, len(events))}
	all := make([]*entry, len(events))
	for i := range events {
		b.entries[i] = in.newEntry(i, &events[i])
		all[i] = &b.entries[i]
	}
	b.run(ctx, all, in.cfg.Attempts)
	results := make([]warifu.BatchResult, len(events))
	for i := range results {
		results[i] = b.entries[i].result()
	}
	return results
}

// result returns an entry's final result. The consumer loop finds ErrBlocked and a SharedError only if they are
// not wrapped, because a handler may pass on those of another batch.
func (e *entry) result() warifu.BatchResult {
	r := e.out
	switch shared, isShared := r.Err.(*bulk.SharedError); { //nolint:errorlint // see above
	case r.Outcome == warifu.Rejected:
		r.Err = &warifu.RejectedError{Stored: r.Stored}
	case isShared:
		r.Err = &bulk.SharedError{Err: fmt.Errorf("inbox: %w", shared.Err), Ran: shared.Ran}
	case r.Err != nil && r.Err != warifu.ErrBlocked: //nolint:errorlint // see above
		r.Err = fmt.Errorf("inbox: %w", r.Err)
	}
	return r
}

// run gives each entry its final result.
func (b *batch[T]) run(ctx context.Context, entries []*entry, attempts int) {
	for {
		if entries = slices.DeleteFunc(entries, func(e *entry) bool { return e.final }); len(entries) == 0 {
			return
		}
		a, err := b.runTransaction(ctx, entries, attempts)
		switch {
		case err == nil:
			for _, e := range entries {
				e.final = true
			}
			b.spread(slices.DeleteFunc(entries, func(e *entry) bool { return !mustRedeliver(&e.out) }))
			return
		case len(a.culprits) > 0:
			if b.spread(a.culprits) { // or a handler that always rejects its last item would run 2ⁿ times
				b.runHalves(ctx, entries, attempts)
				return
			}
		case len(entries) > 1 && ctx.Err() == nil && a.splits(err):
			if errors.Is(err, errGaveUp) {
				attempts = 1 // or a conflict that never ends would cost them all for each part
			}
			b.runHalves(ctx, entries, attempts)
			return
		case len(entries) > 1, len(b.entries) > 1 && !a.ran:
			for _, e := range entries {
				e.fail(&bulk.SharedError{Err: err, Ran: e.ran})
			}
			b.spread(entries)
		default:
			entries[0].fail(err)
			b.spread(entries)
		}
	}
}

func (b *batch[T]) runHalves(ctx context.Context, entries []*entry, attempts int) {
	half := (len(entries) + 1) / 2
	b.run(ctx, entries[:half], attempts)
	b.run(ctx, entries[half:], attempts)
}

// splits reports whether one event may have caused the error of a whole transaction.
func (a *applyCall) splits(err error) bool {
	state, _ := sqlState(err)
	switch {
	case marks.Has[marks.UnavailableError](err):
		return false
	case errors.Is(err, errGaveUp) && (IsRetryable(err) || isUncertainCommit(err)):
		return matchesState(state, conflictStates)
	}
	return a.ran || matchesState(state, dataStates)
}

// spread applies failures and rejections, which are in order, to the later events that depend on them.
// It reports whether it has dropped a rejection.
func (b *batch[T]) spread(culprits []*entry) (dropped bool) {
	if len(culprits) == 0 {
		return false
	}
	first := culprits[0].index
	blocked, unsettled, failedRuns := map[string]bool{}, map[string]bool{}, map[string]error{}
	for i := first; i < len(b.entries); i++ {
		e, key := &b.entries[i], b.entries[i].event.OrderKey
		isCulprit := len(culprits) > 0 && culprits[0] == e
		if isCulprit {
			culprits = culprits[1:]
		}
		switch earlier := failedRuns[string(e.key)]; {
		case e.final && isCulprit:
		case e.final:
			continue
		case earlier != nil:
			e.fail(&bulk.SharedError{Err: earlier, Ran: true})
		case blocked[key]:
			e.fail(warifu.ErrBlocked)
			continue
		case unsettled[key]:
			dropped = dropped || e.rejected()
			e.rejection = nil // it may depend on writes that are now undone
			continue
		case !isCulprit:
			continue
		}
		if e.final && e.ran {
			failedRuns[string(e.key)] = e.out.Err
		}
		if key != "" {
			unsettled[key] = true
			// The consumer loop retries an event whose completion was invalid.
			blocked[key] = blocked[key] || e.final && (mustRedeliver(&e.out) || e.ran && errors.Is(e.out.Err, warifu.ErrInvalid))
		}
	}
	return dropped
}

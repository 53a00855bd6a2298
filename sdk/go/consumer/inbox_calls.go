package consumer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// inboxCall is one event's way through an inbox. The calls of a batch share each transaction, and a single
// message is a batch of one.
type inboxCall struct {
	attempt  *attempt // nil for a follower
	follower *job     // see run_ahead.go
	event    warifu.Event
	lane     string // the calls of a lane keep their order; see window.laneOf
	message  *Message
	reuse    *reuse
	gate     progress.Claim
	// counts means that the attempt must pass the gate, and counts as a crash until it has ended. A first delivery
	// does not, so that a healthy message costs one transaction.
	counts bool

	counted bool // its side row has the attempt
	state   callState
	result  Attempt // valid unless it is pending
	done    chan struct{}
}

type callState uint8

const (
	pending      callState = iota
	answered               // it has its result
	deferred               // its side row has held it back
	heldBack               // an earlier call of its order key has not run
	inconclusive           // its batch has failed as a whole
)

func (c *inboxCall) answer(result Attempt) { c.state, c.result = answered, result }

// process takes the calls, which are in order, to their results. The first belongs to an attempt.
func (h *inboxHandler[T]) process(ctx context.Context, calls []*inboxCall) {
	first := calls[0].attempt
	h.checkPositions(ctx, calls)
	counted := h.count(ctx, first, pendingCalls(calls))
	if run := pendingCalls(calls); len(run) > 0 {
		h.run(ctx, first, run)
	}
	h.uncount(ctx, first, counted)
}

// pendingCalls returns the calls that can go on, and holds back those that would overtake another.
func pendingCalls(calls []*inboxCall) (rest []*inboxCall) {
	waiting := map[string]bool{}
	for _, c := range calls {
		switch key := c.lane; {
		case c.state != pending:
			waiting[key] = key != ""
		case waiting[key]:
			c.state, c.result = heldBack, Attempt{Err: warifu.ErrInProgress}
		default:
			rest = append(rest, c)
		}
	}
	return rest
}

// checkPositions answers the calls whose position may have been reused. Such a message may still run under another
// event ID, so it must be found before the later ones of its key run. See position_reuse.go.
func (h *inboxHandler[T]) checkPositions(ctx context.Context, calls []*inboxCall) {
	hasFollowers := slices.ContainsFunc(calls, func(c *inboxCall) bool { return c.follower != nil })
	var events []warifu.Event
	var owners []*inboxCall
	qualifiedIDs := map[string]string{}
	for _, c := range calls {
		if c.reuse == nil {
			continue
		}
		if first, ok := qualifiedIDs[c.event.ID]; ok && first != c.reuse.id { // the earlier message has no record yet
			c.answer(Attempt{Err: warifu.ErrInProgress})
			continue
		}
		qualifiedIDs[c.event.ID] = c.reuse.id
		events, owners = append(events, c.reuse.qualify(c.event)), append(owners, c)
		if hasFollowers {
			events, owners = append(events, c.event), append(owners, c)
		}
	}
	if len(events) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	for i, found := range h.lookUp(ctx, events...) {
		switch c, qualified := owners[i], events[i].ID != owners[i].event.ID; {
		case c.state != pending, errors.Is(found.Err, errNoRecord), found.Accepted && !qualified:
		case found.Accepted:
			c.answer(Attempt{Err: errPositionReused})
		default:
			c.answer(Attempt{Err: found.Err})
		}
	}
}

// count applies the gates, and returns the calls that uncount must get. The count needs its own transaction, because
// a crash rolls back the handler's.
func (h *inboxHandler[T]) count(ctx context.Context, first *attempt, calls []*inboxCall) (counted []*inboxCall) {
	var gates []*progress.Claim
	var copies []*inboxCall
	byID := map[string]*inboxCall{}
	for _, c := range calls {
		if !c.counts {
			continue
		}
		if byID[c.event.ID] != nil {
			copies = append(copies, c)
		} else if _, busy := first.job.counting.LoadOrStore(c.event.ID, true); busy {
			c.answer(Attempt{Err: warifu.ErrInProgress}) // otherwise the attempt that is still running would look like a crash
		} else {
			byID[c.event.ID], counted, gates = c, append(counted, c), append(gates, &c.gate)
		}
	}
	if len(counted) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	err := h.sideRows(eventsOf(counted)...).Begin(ctx, gates...)
	for _, c := range counted {
		switch {
		case err != nil && c.gate.FailClosed:
			c.answer(Attempt{Err: err})
		case err != nil: // run reports the error if the database is down
		case c.gate.Deferred:
			c.state = deferred
		default:
			c.counted = true
		}
	}
	for _, c := range copies {
		if byID[c.event.ID].state != pending {
			c.answer(Attempt{Err: warifu.ErrInProgress})
		}
	}
	return counted
}

// uncount takes back the counts, except those that the report of a failure replaces. After an error, a row
// expires with the retention.
func (h *inboxHandler[T]) uncount(ctx context.Context, first *attempt, calls []*inboxCall) {
	if len(calls) == 0 {
		return
	}
	var accepted, withdrawn []*inboxCall
	for _, c := range calls {
		switch {
		case !c.counted, c.result.Failed && c.follower == nil:
		case c.result.Result.Accepted:
			accepted = append(accepted, c)
		default:
			withdrawn = append(withdrawn, c)
		}
	}
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	_ = h.sideRows(eventsOf(accepted)...).Delete(ctx)
	_ = h.sideRows(eventsOf(withdrawn)...).Withdraw(ctx)
	for _, c := range calls {
		first.job.counting.Delete(c.event.ID)
	}
}

func eventsOf(calls []*inboxCall) (events []leases.Key) {
	for _, c := range calls {
		events = append(events, eventKey(&c.event))
	}
	return events
}

func (h *inboxHandler[T]) run(ctx context.Context, first *attempt, calls []*inboxCall) {
	events, ran := make([]warifu.Event, len(calls)), make([]atomic.Bool, len(calls))
	for i, c := range calls {
		events[i] = c.event
		events[i].OrderKey = c.lane
	}
	var cancelled error
	results, abandoned := supervise(ctx, first, func(ctx context.Context, started func()) ([]warifu.BatchResult, error) {
		results := inbox.RunBatch(ctx, h.inbox, h.db, events, func(ctx context.Context, granted []warifu.Item, tx T) (err error) {
			defer recoverTo(&err)
			items := make([]Item, len(granted))
			for i := range granted {
				index := granted[i].Index
				ran[index].Store(true)
				items[i] = Item{granted[i], calls[index].message}
				items[i].Index, items[i].Event = i, calls[index].event
			}
			started()
			return h.fn(ctx, items, tx)
		})
		cancelled = context.Cause(ctx)
		return results, nil
	}, nil)
	for i, c := range calls {
		switch {
		case abandoned == nil:
			c.settle(&results[i], ran[i].Load(), cancelled)
		case len(calls) == 1:
			c.answer(Attempt{Err: abandoned, Failed: ran[i].Load()})
		default:
			c.state = inconclusive
		}
	}
}

// settle takes over the inbox's result. cancelled is the cause of its context, or nil.
func (c *inboxCall) settle(r *warifu.BatchResult, ran bool, cancelled error) {
	shared, isShared := r.Err.(*bulk.SharedError) //nolint:errorlint // a wrapped one is the handler's, about another batch
	switch {
	case r.Accepted:
		c.answer(Attempt{Result: r.Result, Err: r.Err})
	case r.Err == warifu.ErrBlocked: //nolint:errorlint // as above
		c.state, c.result = heldBack, Attempt{Err: warifu.ErrInProgress}
	case isShared && isUnavailable(r.Err):
		c.answer(Attempt{Err: r.Err, Failed: true})
	case isShared && (shared.Ran || cancelled != nil):
		c.state = inconclusive
	default:
		// A failed commit counts as a handler failure. Otherwise a violation of a deferred constraint
		// would be retried forever.
		c.answer(Attempt{Err: withCause(r.Err, cancelled), Failed: ran})
	}
}

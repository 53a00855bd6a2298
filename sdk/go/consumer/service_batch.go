package consumer

import (
	"context"
	"errors"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/bulk"
)

// ServiceBatch is [Service] for a bulk call to another service. The loop gathers up to Config.BatchSize
// messages, and fn gets those whose events are granted. fn follows the rules of [warifu.Client.DoBatch].
// An item's error can also be [Permanent] or [Unavailable].
//
// A batch has at most one message of each order key, because a bulk call can fail one message and
// apply the next.
func ServiceBatch(client *warifu.Client, fn func(ctx context.Context, items []Item) error, opts ...warifu.ClaimOption) Handler {
	if client == nil || fn == nil {
		return nil // New rejects a nil Handler
	}
	h := &serviceHandler{client: client, batch: &bulk.Handler[grantedMessage, warifu.Completion]{}}
	h.opts, h.batch.Splits, h.invalid = clientHooks.BatchOptions(opts)
	h.batch.Call = func(ctx context.Context, granted []grantedMessage, reports []bulk.Report[warifu.Completion]) (err error) {
		defer recoverTo(&err)
		items := make([]Item, len(granted))
		for i, g := range granted {
			items[i] = Item{clientHooks.NewItem(i, g.event, g.grant, &reports[i]), g.message}
			g.started()
		}
		return fn(ctx, items)
	}
	return h
}

// grantedMessage is the argument of a service handler.
type grantedMessage struct {
	event   *warifu.Event
	message *Message
	grant   *warifu.Grant
	started func() // see supervise
}

type serviceSeat = bulk.Seat[grantedMessage, warifu.Completion]

func (h *serviceHandler) batching() batching {
	if h.batch == nil {
		return noBatches
	}
	return serviceBatches
}

var errTriedBefore = errors.New("it has had an earlier attempt, so it runs alone")

// runInBatch returns what the batch handler says about one message.
func (h *serviceHandler) runInBatch(ctx context.Context, a *attempt, g grantedMessage) (warifu.Completion, error) {
	// The delivery may not know of an earlier attempt, as after an operator's retry. The event may have failed a whole call.
	if a.member != nil && g.grant.Attempt > 1+a.claim.Gate.CrashesMax && !a.afterOutage {
		return warifu.Completion{}, warifu.Retryable(bulk.NotRunError{Cause: errTriedBefore})
	}
	t := task{handler: h, seat: bulk.NewSeat[grantedMessage, warifu.Completion](ctx, g)}
	if !a.submit(ctx, t) {
		h.runBatch(ctx, []task{t})
	}
	return t.seat.Await()
}

// restartInterval is how often a split restarts the timeouts of the seats that wait for a later call. Doing so at
// every call would take quadratic time.
const restartInterval = 100 * time.Millisecond

func (h *serviceHandler) runBatch(ctx context.Context, tasks []task) {
	seats := make([]*serviceSeat, len(tasks))
	for i := range tasks {
		seats[i] = tasks[i].seat
	}
	run := *h.batch
	var restartedAt time.Time
	run.Call = func(ctx context.Context, granted []grantedMessage, reports []bulk.Report[warifu.Completion]) error {
		if time.Since(restartedAt) >= restartInterval {
			restartedAt = time.Now()
			for _, s := range seats {
				s.Value.started()
			}
		}
		return h.batch.Call(ctx, granted, reports)
	}
	run.Run(ctx, seats)
}

package consumer

import (
	"context"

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

// runInBatch returns what the batch handler says about one message.
func (h *serviceHandler) runInBatch(ctx context.Context, a *attempt, g grantedMessage) (warifu.Completion, error) {
	t := task{handler: h, seat: bulk.NewSeat[grantedMessage, warifu.Completion](ctx, g)}
	if !a.submit(ctx, t) {
		h.runBatch(ctx, []task{t})
	}
	return t.seat.Await()
}

func (h *serviceHandler) runBatch(ctx context.Context, tasks []task) {
	seats := make([]*serviceSeat, len(tasks))
	for i := range tasks {
		seats[i] = tasks[i].seat
	}
	run := *h.batch
	run.Call = func(ctx context.Context, granted []grantedMessage, reports []bulk.Report[warifu.Completion]) error {
		for _, s := range seats { // also those that wait for a later part, or a long split would time them out
			s.Value.started()
		}
		return h.batch.Call(ctx, granted, reports)
	}
	run.Run(ctx, seats)
}

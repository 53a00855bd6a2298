package warifu

import (
	"context"
	"slices"
	"sync"

	"github.com/warifu/warifu/sdk/go/internal/bulk"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/marks"
)

// runEventsMax limits the events that DoBatch claims at once, to a fraction of the client's queue.
const runEventsMax = 10_000

// DoBatch is [Client.Do] for a bulk call to another service. It claims the events, runs handler once
// for those that are granted, and stores each one's completion. It returns one result for each
// event, in order. A mismatch, or an event in progress or in doubt, affects only its own result.
//
// If handler returns an error from [Retryable] or [Reject], DoBatch splits the items without a report
// and runs it for each half, until the bad event is alone. After any other error, a panic or a
// crash, the outcome of all those items is unknown, and the consumer's lease policy applies to each.
//
// An event that is in the list twice runs once. Each run has at most one event of an [Event.OrderKey],
// and at most 10,000 events. [WithAttemptID] and [WithWait] are invalid here.
// docs/reference/batches.md in the repository has all the rules.
func (c *Client) DoBatch(ctx context.Context, events []Event, handler BatchHandler, opts ...ClaimOption) []BatchResult {
	b := batchCall{client: c, events: events, results: make([]BatchResult, len(events)), ran: make([]bool, len(events))}
	err := checkBatchOptions(opts)
	if handler == nil {
		err = invalidBatch("handler", "a function")
	}
	if err != nil {
		for i := range b.results {
			b.results[i].Err = err
		}
		return b.results
	}
	b.opts = append(slices.Clip(opts), renewTogether{})
	b.handler = bulk.Handler[Item, Completion]{Splits: splitsBatch(opts), Call: func(ctx context.Context, items []Item, reports []bulk.Report[Completion]) error {
		for i := range items {
			items[i].report = &reports[i]
		}
		return handler(ctx, items)
	}}
	for _, wave := range planWaves(events) {
		for part := range slices.Chunk(wave, runEventsMax) {
			b.run(ctx, slices.DeleteFunc(part, b.inherit))
		}
	}
	return b.results
}

func checkBatchOptions(opts []ClaimOption) *Error {
	switch s := newClaimSettings(opts); {
	case !s.generatedID:
		return invalidBatch("attempt_id", "unset in a batch, because each event has its own attempt")
	case s.wait != 0:
		return invalidBatch("wait", "unset in a batch, because two batches could wait for each other")
	}
	return nil
}

func invalidBatch(field, limit string) *Error {
	err := notAppliedError(opDo, ErrInvalid)
	err.Field, err.Limit = field, limit
	return err
}

// splitsBatch returns the test for an error of a whole batch that may be the fault of one event.
func splitsBatch(opts []ClaimOption) func(error) bool {
	kinds, _ := rejectionsIfAny(opts) // no event is granted if they are invalid
	return func(err error) bool {
		_, rejected := marks.Find[*rejection](kinds.reject(err))
		_, noEffect := marks.Find[*marks.RetryableError](err)
		return rejected || noEffect && !marks.Has[marks.UnavailableError](err)
	}
}

// planned is an event of a batch, with the positions of the events that it waits for, or -1.
type planned struct{ index, sameKey, sameEvent int }

// planWaves sorts the events into waves, which run one after the other. An event comes after the previous
// one of its order key, and after its previous copy.
func planWaves(events []Event) (waves [][]planned) {
	waveOf := make([]int, len(events))
	lastOfKey, lastOfEvent := map[string]int{}, make(map[leases.Key]int, len(events))
	for i := range events {
		e, p := &events[i], planned{i, -1, -1}
		if before, ok := lastOfEvent[keyOf(e.Consumer, e.ID)]; ok {
			p.sameEvent, waveOf[i] = before, waveOf[before]+1
		}
		lastOfEvent[keyOf(e.Consumer, e.ID)] = i
		if before, ok := lastOfKey[e.OrderKey]; ok {
			p.sameKey, waveOf[i] = before, max(waveOf[i], waveOf[before]+1)
		}
		if e.OrderKey != "" {
			lastOfKey[e.OrderKey] = i
		}
		if waveOf[i] == len(waves) {
			waves = append(waves, nil)
		}
		waves[waveOf[i]] = append(waves[waveOf[i]], p)
	}
	return waves
}

type batchCall struct {
	client  *Client
	opts    []ClaimOption
	handler bulk.Handler[Item, Completion]
	events  []Event
	results []BatchResult
	ran     []bool // the event or an earlier copy has reached the handler
}

type batchSeat = bulk.Seat[Item, Completion]

// inherit gives an event its result if an earlier one decides that, and reports whether it has.
func (b *batchCall) inherit(p planned) bool {
	switch {
	case p.sameEvent >= 0 && b.ran[p.sameEvent] && !b.results[p.sameEvent].Accepted:
		b.ran[p.index], b.results[p.index].Err = true, b.results[p.sameEvent].Err
	case p.sameKey >= 0 && b.blocks(p.sameKey):
		b.results[p.index].Err = ErrBlocked
	default:
		return false
	}
	return true
}

func (b *batchCall) blocks(i int) bool {
	return DispositionOf(b.results[i].Result, b.results[i].Err).Kind == ActionNack
}

// run calls Do for each event, and the handler on this goroutine.
func (b *batchCall) run(ctx context.Context, part []planned) {
	group, members := bulk.NewGroup[*batchSeat](len(part))
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // after a panic, this releases the events that wait for a run
	for i, p := range part {
		calls.Go(func() {
			defer members[i].Leave()
			e, result := &b.events[p.index], &b.results[p.index]
			result.Result, result.Err = b.client.doGated(ctx, e, func(ctx context.Context, g Grant) (Completion, error) {
				b.ran[p.index] = true
				seat := bulk.NewSeat[Item, Completion](ctx, Item{Index: p.index, Event: *e, Grant: g})
				members[i].Arrive(seat)
				return seat.Await()
			}, b.opts, nil)
		})
	}
	for seats := group.Next(); seats != nil; seats = group.Next() {
		slices.SortFunc(seats, func(a, b *batchSeat) int { return a.Value.Index - b.Value.Index })
		b.handler.Run(ctx, seats)
	}
}

// renewTogether removes the jitter of a lease's renewals, so that those of a batch share a request.
type renewTogether struct{}

func (renewTogether) applyClaim(s *claimSettings) { s.renewTogether = true }

package simulation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file is the application's batch handler, which makes one bulk call to another service.

// leasePoll is how often the ledger looks at the items' leases. An item has no context to wait for.
const leasePoll = 100 * time.Millisecond

// bulkCall is one call of the handler. It takes as long as its slowest event, and has its effects halfway through.
type bulkCall struct {
	*process
	items []*bulkItem
	work  time.Duration
	// cancelable is that of the slowest event, or of one that hangs.
	cancelable bool
}

type bulkItem struct {
	*consumer.Item
	*event
	run      *run
	fails    failure // in this call
	acted    bool
	reported bool
	result   outcome
}

func (p *process) handleBatch(ctx context.Context, items []consumer.Item) (err error) {
	if p.exited() {
		return warifu.Retryable(context.Canceled)
	}
	c := p.newBulkCall(items)
	err = errHandler // after a panic
	defer func() { c.end(err) }()
	defer c.watchLeases(ctx)()
	if !c.cancelable {
		ctx = p.life
	}
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	defer context.AfterFunc(p.life, kill)()
	return c.perform(ctx)
}

func (p *process) newBulkCall(items []consumer.Item) *bulkCall {
	c, l := &bulkCall{process: p}, p.sim.ledger
	for i := range items {
		it := &bulkItem{Item: &items[i], event: l.event(strings.TrimSpace(string(items[i].Message.Body)))}
		l.handling(it.event, it.Grant.AttemptID, it.Message.Raw.(metadata).delivery)
		c.items = append(c.items, it)
		if it.work > c.work {
			c.work, c.cancelable = it.work, it.cancelable
		}
	}
	l.beginCall(p, c.items)
	if i := slices.IndexFunc(c.items, func(it *bulkItem) bool { return it.fails == hangs }); i >= 0 {
		c.cancelable = c.items[i].cancelable
	}
	return c
}

// watchLeases records each item's cancellation, until stop is called.
func (c *bulkCall) watchLeases(ctx context.Context) (stop func()) {
	watching, cancel := context.WithCancel(ctx)
	done, live := make(chan struct{}), slices.Clone(c.items)
	go func() {
		defer close(done)
		for again := true; again && !c.exited(); {
			again = sleep(watching, leasePoll)
			live = slices.DeleteFunc(live, func(it *bulkItem) bool {
				cause := it.Err()
				if cause != nil && !c.exited() {
					c.sim.ledger.cancelled(it.run, cause)
				}
				return cause != nil
			})
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

func (c *bulkCall) perform(ctx context.Context) error {
	if !sleep(ctx, c.work/2) || !c.awake() {
		return warifu.Retryable(context.Canceled)
	}
	if down := c.sim.databaseDown.active(); down && c.service.marksUnavailable {
		return consumer.Unavailable(errDatabase)
	} else if down {
		return warifu.Retryable(errDatabase)
	}
	applied, refuser := beforeCulprit(c.items, failsBeforeEffect, hangs)
	for _, it := range applied {
		c.apply(it)
	}
	if len(applied) > 0 && (!sleep(ctx, c.work/2) || !c.awake()) {
		return context.Canceled
	}
	known, spoiler := beforeCulprit(applied, failsAfterEffect, panicsAfterEffect)
	for _, it := range known {
		it.report()
	}
	switch {
	case spoiler != nil && spoiler.fails == panicsAfterEffect:
		panic(errHandler)
	case spoiler != nil:
		return errHandler
	case refuser == nil:
		return nil
	case slices.ContainsFunc(applied, func(it *bulkItem) bool { return it.acted && !it.reported }):
		return errHandler // an omitted item has had its effect
	case refuser.fails == hangs:
		sleep(ctx, hangTime)
	}
	return warifu.Retryable(errHandler)
}

// beforeCulprit returns the first item that fails the whole call in one of these ways, if any, and the items that it spares.
func beforeCulprit(items []*bulkItem, how ...failure) (spared []*bulkItem, culprit *bulkItem) {
	for i, it := range items {
		switch {
		case !slices.Contains(how, it.fails):
		case it.blame == failsBatch:
			return nil, it
		case it.blame == endsBatch, it.fails == hangs, it.fails == panicsAfterEffect:
			return items[:i], it
		}
	}
	return items, nil
}

func (c *bulkCall) apply(it *bulkItem) {
	if cause := it.Err(); cause != nil && c.cancelable {
		it.Fail(warifu.Retryable(cause))
		it.reported, it.result = true, interrupted
		return
	}
	if it.fails == failsBeforeEffect {
		return
	}
	c.sim.ledger.effect(it.run)
	if it.acted = true; it.failure == killsAfterEffect {
		c.crash()
		<-c.life.Done()
	}
}

func (it *bulkItem) report() {
	switch {
	case it.reported, it.fails != "" && it.blame == omitsItem:
		return
	case it.fails == "":
		it.Complete(warifu.Completion{Body: []byte(it.name)})
		it.result = succeeded
	case it.acted:
		it.Fail(errHandler)
	default:
		it.Fail(warifu.Retryable(errHandler))
	}
	it.reported, it.result = true, cmp.Or(it.result, failed)
}

// end records what the handler's error means for each item without a report.
func (c *bulkCall) end(err error) {
	shared := failed
	switch {
	case errors.Is(err, errDatabase) && c.service.marksUnavailable:
	case len(c.items) > 1 && warifu.IsRetryable(err):
		shared = split
	case errors.Is(err, context.Canceled):
		shared = interrupted
	}
	for _, it := range c.items {
		it.result = cmp.Or(it.result, shared)
		c.sim.ledger.endInCall(it.run, it.result, !it.reported && !warifu.IsRetryable(err))
	}
	c.trapOutcome(c.items[0].result)
}

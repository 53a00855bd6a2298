// Package coalesce combines concurrent calls about single messages into one request. A worker with a
// batch handler acknowledges or keeps alive thousands of messages at the same moment.
package coalesce

import (
	"context"
	"slices"
	"sync"
)

// Queue sends an item at once if fewer than RequestsMax requests are open. Otherwise the item shares a later
// request with the others that wait. Set the exported fields before the first call.
type Queue[T any] struct {
	ItemsMax, RequestsMax int
	// Send makes one request, and returns one error for each item.
	Send func(ctx context.Context, items []T) []error

	mu      sync.Mutex
	open    int
	waiting []*call[T]
}

type call[T any] struct {
	ctx    context.Context //nolint:containedctx // another goroutine makes the request
	item   T
	result chan error
}

// Do returns the item's error. It does not send an item whose context has ended during the wait.
func (q *Queue[T]) Do(ctx context.Context, item T) error {
	c := &call[T]{ctx, item, make(chan error, 1)}
	q.mu.Lock()
	if q.open < q.RequestsMax {
		q.open++
		go q.serve([]*call[T]{c})
	} else {
		q.waiting = append(q.waiting, c)
	}
	q.mu.Unlock()
	select {
	case err := <-c.result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// serve sends the calls, and goes on until none waits.
func (q *Queue[T]) serve(calls []*call[T]) {
	for ; len(calls) > 0; calls = q.next() {
		items := make([]T, len(calls))
		for i, c := range calls {
			items[i] = c.item
		}
		for i, err := range q.Send(calls[len(calls)-1].ctx, items) { // the newest call has the most time left
			calls[i].result <- err
		}
	}
}

// next returns the calls of the next request. Without any, it gives the request's place up.
func (q *Queue[T]) next() (calls []*call[T]) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) > 0 && len(calls) < q.ItemsMax {
		if c := q.waiting[0]; c.ctx.Err() == nil {
			calls = append(calls, c)
		}
		q.waiting[0], q.waiting = nil, q.waiting[1:]
	}
	if len(calls) == 0 {
		q.open--
	}
	return calls
}

// Shared turns a request that succeeds or fails as a whole into a Send function.
func Shared[T any](send func(context.Context, []T) error) func(context.Context, []T) []error {
	return func(ctx context.Context, items []T) []error {
		return slices.Repeat([]error{send(ctx, items)}, len(items))
	}
}

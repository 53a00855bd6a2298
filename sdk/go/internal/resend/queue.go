// Package resend has a bounded queue for what the server has not acknowledged. The queue runs rounds
// in the background while it holds items, and drains at the end. A [Policy] says what a round sends.
package resend

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Policy is what differs between queues.
type Policy struct {
	// SizeMax bounds the total size of the items and reservations, in any unit.
	SizeMax int
	// FirstPause precedes the first round after an item joins an empty queue.
	FirstPause Pause
	// Send runs one round. It picks items from the queue, and removes those that need no resend.
	// Rounds never overlap. One that makes no progress must ask for a pause.
	Send func(context.Context, Round) Result
	// EndDrainEarly makes Drain return at once if a pause would outlast its timeout.
	EndDrainEarly bool
}

// Queue holds items under keys, which need not be unique. It is safe for concurrent use.
type Queue[K, T comparable] struct {
	policy Policy
	ctx    context.Context //nolint:containedctx // of the background rounds; canceled by Stop
	cancel context.CancelFunc
	length atomic.Int64 // lets Find skip the lock while the queue is empty

	changed, recovered chan struct{}
	awaitsRecovery     atomic.Bool

	mu struct {
		sync.Mutex
		order   list.List // of *entry[T], least recently sent first
		entries map[K][]*entry[T]
		size    int
		running bool
		exited  chan struct{} // closed unless running
	}
}

type entry[T comparable] struct {
	item    T
	size    int
	element *list.Element
}

// New returns an empty queue, which has no goroutine.
func New[K, T comparable](policy Policy) *Queue[K, T] {
	q := &Queue[K, T]{policy: policy, changed: make(chan struct{}, 1), recovered: make(chan struct{}, 1)}
	q.ctx, q.cancel = context.WithCancel(context.Background()) //nolint:gosec // Stop calls it
	q.mu.entries = map[K][]*entry[T]{}
	q.mu.exited = make(chan struct{})
	close(q.mu.exited)
	return q
}

// Add appends an item, or returns false if it does not fit. After Stop, the item waits for Drain.
func (q *Queue[K, T]) Add(key K, item T, size int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.grow(size) {
		return false
	}
	e := &entry[T]{item: item, size: size}
	e.element = q.mu.order.PushBack(e)
	q.mu.entries[key] = append(q.mu.entries[key], e)
	q.length.Add(1)
	signal(q.changed)
	if !q.mu.running && q.ctx.Err() == nil {
		q.mu.running = true
		q.mu.exited = make(chan struct{})
		go q.run()
	}
	return true
}

// Remove deletes an item, if the queue has it under that key.
func (q *Queue[K, T]) Remove(key K, item T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	entries := q.mu.entries[key]
	i := slices.IndexFunc(entries, func(e *entry[T]) bool { return e.item == item })
	if i < 0 {
		return
	}
	q.mu.order.Remove(entries[i].element)
	q.mu.size -= entries[i].size
	q.length.Add(-1)
	q.mu.entries[key] = slices.Delete(entries, i, i+1)
	if len(entries) == 1 {
		delete(q.mu.entries, key)
	}
}

// Reserve sets room aside for an item that its owner is still sending, or returns false. If that
// fails, the owner adds the item with size 0. Drain waits until Unreserve has returned the room.
func (q *Queue[K, T]) Reserve(size int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.grow(size)
}

// Unreserve reverses Reserve.
func (q *Queue[K, T]) Unreserve(size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.size -= size
	signal(q.changed)
}

// grow enforces the bound. The caller holds mu.
func (q *Queue[K, T]) grow(size int) bool {
	if q.mu.size+size > q.policy.SizeMax {
		return false
	}
	q.mu.size += size
	return true
}

// Len returns the number of items.
func (q *Queue[K, T]) Len() int { return int(q.length.Load()) }

// Size returns the total size of the items and reservations.
func (q *Queue[K, T]) Size() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.size
}

// Find returns a key's items, oldest first, or nil.
func (q *Queue[K, T]) Find(key K) []T {
	if q.Len() == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return appendItems(nil, q.mu.entries[key])
}

// All returns every item. The keys come in random order, so that an item that keeps failing is not
// always ahead of the same others.
func (q *Queue[K, T]) All() (items []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, entries := range q.mu.entries {
		items = appendItems(items, entries)
	}
	return items
}

func appendItems[T comparable](items []T, entries []*entry[T]) []T {
	for _, e := range entries {
		items = append(items, e.item)
	}
	return items
}

// Next returns the first n items that are due, and moves them to the back, so that one that keeps
// failing does not block the others. A nil due accepts all. It must not call the queue.
func (q *Queue[K, T]) Next(n int, due func(T) bool) (items []T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	next := q.mu.order.Front()
	for left := q.Len(); left > 0 && len(items) < n; left-- {
		e := next.Value.(*entry[T])
		next = next.Next()
		if due == nil || due(e.item) {
			items = append(items, e.item)
			q.mu.order.MoveToBack(e.element)
		}
	}
	return items
}

package warifu

import (
	"container/list"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/leases"
)

// A completion is pending from the end of its handler until the server acknowledges it. If
// Client.Do returns before that, the client retains it and resends it in the background.

// Bounds on the completions that are retained after Do has returned.
const (
	pendingAgeMax = 24 * time.Hour
	// Once the retained completions fill half of pendingBytesMax, further ones are kept without
	// their result bodies.
	pendingBytesMax   = 64 << 20
	pendingEntryBytes = 512 // overhead of one entry
)

type pendingCompletion struct {
	grant Grant
	done  preparedCompletion
	// The other fields are zero while Do itself is still sending the completion.
	expires time.Time
	bytes   int
	queued  *list.Element
}

var pendingCompletions = sync.Pool{New: func() any { return new(pendingCompletion) }}

func newPendingCompletion(g *Grant, done *preparedCompletion) *pendingCompletion {
	p := pendingCompletions.Get().(*pendingCompletion)
	p.grant, p.done = *g, *done
	return p
}

// free returns p to the pool. It must no longer be in a pendingTable.
func (p *pendingCompletion) free() {
	*p = pendingCompletion{}
	pendingCompletions.Put(p)
}

func (p *pendingCompletion) key() leases.Key { return keyOf(p.grant.Consumer, p.grant.EventID) }

func (p *pendingCompletion) retained() bool { return p.bytes > 0 }

func (p *pendingCompletion) size() int {
	return pendingEntryBytes + sizeOfGrant(&p.grant) + sizeOfCompletion(p.done.message(false))
}

// pendingTable holds the unacknowledged completion of each event's latest grant.
type pendingTable struct {
	mu struct {
		sync.Mutex
		entries   map[leases.Key]*pendingCompletion
		queue     list.List // the retained entries, least recently sent first
		bytes     int       // their total size
		resending bool
	}
}

// track adds a completion that Do is about to send. The entry shares the handler's
// memory, so Do calls remove or retain before it returns.
func (t *pendingTable) track(p *pendingCompletion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.vacate(p) {
		t.mu.entries[p.key()] = p
	}
}

// retain keeps a copy of the completion for resending. It reports whether there was
// capacity for it, and whether the caller must start the resend loop.
func (t *pendingTable) retain(g *Grant, done preparedCompletion) (ok, start bool) {
	p := &pendingCompletion{grant: *g, done: done, expires: time.Now().Add(pendingAgeMax)}
	p.bytes = p.size()
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.vacate(p) {
		return true, false
	}
	if len(done.Body) > resultBytesMax || t.mu.bytes+p.bytes > pendingBytesMax/2 {
		p.done.dropBody()
		p.bytes = p.size()
	}
	if t.mu.bytes+p.bytes > pendingBytesMax {
		return false, false
	}
	p.done.detach()
	t.mu.entries[p.key()], p.queued = p, t.mu.queue.PushBack(p)
	t.mu.bytes += p.bytes
	start, t.mu.resending = !t.mu.resending, true
	return true, start
}

func (t *pendingTable) remove(p *pendingCompletion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.vacate(p)
}

// vacate removes the entry for p's key and returns true, unless that entry belongs
// to a later grant. The caller holds mu.
func (t *pendingTable) vacate(p *pendingCompletion) bool {
	if old := t.mu.entries[p.key()]; old != nil {
		if old.grant.Fence > p.grant.Fence {
			return false
		}
		if old.retained() {
			t.mu.queue.Remove(old.queued)
			t.mu.bytes -= old.bytes
		}
		delete(t.mu.entries, p.key())
	}
	return true
}

// find returns a copy of the event's pending completion, or nil.
func (t *pendingTable) find(e *Event) *pendingCompletion {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.mu.entries[keyOf(e.Consumer, e.ID)]
	if p == nil {
		return nil
	}
	clone := *p
	clone.done.detach()
	return &clone
}

func (t *pendingTable) retainedCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.queue.Len()
}

// next returns up to n retained completions and moves them to the back of the queue, so that one
// that keeps failing does not block the others. An empty result ends the resend loop.
func (t *pendingTable) next(n int) (entries []*pendingCompletion) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for range min(n, t.mu.queue.Len()) {
		first := t.mu.queue.Front()
		t.mu.queue.MoveToBack(first)
		entries = append(entries, first.Value.(*pendingCompletion))
	}
	t.mu.resending = len(entries) > 0
	return entries
}

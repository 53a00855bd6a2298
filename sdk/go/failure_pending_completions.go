package warifu

import (
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/internal/resend"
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
	grant   Grant
	done    preparedCompletion
	failure *progress.Failure // makes a pending release a save
	steps   *stepSaver        // has the unconfirmed steps, which precede a release
	// The other fields are zero while Do itself is still sending the completion.
	expires time.Time
	bytes   int
}

var pendingCompletions = sync.Pool{New: func() any { return new(pendingCompletion) }}

func newPendingCompletion(g *Grant, done *preparedCompletion) *pendingCompletion {
	p := pendingCompletions.Get().(*pendingCompletion)
	p.grant, p.done = *g, *done
	return p
}

// free returns p to the pool. It must no longer be in a resender.
func (p *pendingCompletion) free() {
	*p = pendingCompletion{}
	pendingCompletions.Put(p)
}

func (p *pendingCompletion) key() leases.Key { return keyOf(p.grant.Consumer, p.grant.EventID) }

func (p *pendingCompletion) retained() bool { return p.bytes > 0 }

func (p *pendingCompletion) size() int {
	n := pendingEntryBytes + sizeOfGrant(&p.grant) + sizeOfCompletion(p.done.message(false))
	if p.steps != nil {
		n += sizeOfSteps(p.steps.pending())
	}
	if p.failure != nil {
		n += sizeOfSteps(p.failure.Steps)
	}
	return n
}

// resender holds the unacknowledged completion of each event's latest grant. It delivers those that
// it retains: in the background, before a redelivery of the event is claimed, and on Close. The
// client has a second resender for failed releases and reports of failures, and a third for steps. They retain
// empty completions.
type resender struct {
	policy resendPolicy
	queue  *resend.Queue[leases.Key, *pendingCompletion] // the retained entries

	// mu is also held to change the queue, so that an entry moves there without a gap.
	mu struct {
		sync.Mutex
		sending map[leases.Key]*pendingCompletion // the entries that Do is still sending
	}
}

func newResender(policy resendPolicy) *resender {
	r := &resender{policy: policy}
	r.mu.sending = map[leases.Key]*pendingCompletion{}
	r.queue = resend.New[leases.Key, *pendingCompletion](resend.Policy{
		SizeMax: pendingBytesMax, FirstPause: resend.Fixed(resendInterval / 2), Send: r.round,
	})
	return r
}

// track adds a completion that Do is about to send. The entry shares the handler's
// memory, so Do calls remove or enqueue before it returns.
func (r *resender) track(p *pendingCompletion) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.vacate(p) {
		r.mu.sending[p.key()] = p
	}
}

// enqueue hands a completion to the background rounds.
func (r *resender) enqueue(p *pendingCompletion) {
	if !r.retain(*p) {
		r.drop(p, "too many are pending")
	}
}

// retain queues a copy of the completion. It reports whether there was capacity for it.
func (r *resender) retain(entry pendingCompletion) bool {
	p := &entry
	p.expires = time.Now().Add(pendingAgeMax)
	p.bytes = p.size()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.vacate(p) {
		return true
	}
	if len(p.done.Body) > resultBytesMax || r.queue.Size()+p.bytes > pendingBytesMax/2 {
		p.done.dropBody()
		p.bytes = p.size()
	}
	p.done.detach()
	return r.queue.Add(p.key(), p, p.bytes)
}

func (r *resender) remove(p *pendingCompletion) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.vacate(p)
}

func (r *resender) drop(p *pendingCompletion, cause string) {
	r.remove(p)
	r.policy.logDrop(&p.grant, cause)
}

// vacate removes the entry for p's key and returns true, unless that entry belongs
// to a later grant. The caller holds mu.
func (r *resender) vacate(p *pendingCompletion) bool {
	switch old := r.entry(p.key()); {
	case old == nil:
	case old.grant.Fence > p.grant.Fence:
		return false
	case old.grant.Fence == p.grant.Fence && old.failure == nil && p.failure != nil:
		return false // an abandoned handler has since proved to have had no effect, which outranks the report of its timeout
	case old.retained():
		r.queue.Remove(p.key(), old)
	default:
		delete(r.mu.sending, p.key())
	}
	return true
}

// entry returns the key's only entry, or nil. The caller holds mu.
func (r *resender) entry(k leases.Key) *pendingCompletion {
	if retained := r.queue.Find(k); retained != nil {
		return retained[0]
	}
	return r.mu.sending[k]
}

// find returns a copy of the event's pending completion, or nil.
func (r *resender) find(e *Event) *pendingCompletion {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.entry(keyOf(e.Consumer, e.ID))
	if p == nil {
		return nil
	}
	clone := *p
	clone.done.detach()
	return &clone
}

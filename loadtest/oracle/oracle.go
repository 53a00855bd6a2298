// Package oracle checks a load test's responses for guarantee violations: two attempts that both
// hold one event, a fencing token that did not increase, a grant after an acknowledged completion,
// or a replay that differs from the stored result.
//
// The checks depend on real-time order. A call that was sent after another one returned must see
// its effect, but overlapping calls may be applied in either order. The oracle therefore records
// send and response times from this process's monotonic clock.
package oracle

import (
	"sync"
	"time"
)

// Answer classifies the response to a claim.
type Answer uint8

// Values of Answer. Failed means that the call returned an error, so the claim may or may not have
// been granted.
const (
	Failed Answer = iota
	Granted
	Duplicate
	InProgress
	InDoubt
	Unprotected
	Unexpected // MISMATCH or TOO_OLD, which load test traffic should never cause
)

// Claim is one claim and its answer. Times are since the run began.
type Claim struct {
	Sent, Answered time.Duration
	Answer         Answer
	Word           string // the decision's name
	Attempt        [16]byte
	Fence          int64
	Takeover       bool          // granted after an earlier lease expired
	Lease          time.Duration // the lease lasts at least until Sent+Lease
	Result         []byte        // the result replayed for a duplicate
	Omitted        bool          // the server marked a duplicate's result as omitted
}

// Completion is one Complete call and its outcome.
type Completion struct {
	Sent, Answered time.Duration
	Fence          int64
	// Acknowledged is true if the server confirmed the completion. Otherwise it was rejected or its
	// outcome is unknown.
	Acknowledged bool
}

// event is the observed history of one event.
type event struct {
	fence          int64         // highest fencing token granted, or 0
	attempt        [16]byte      // the attempt that got that grant
	grantedAt      time.Duration // when that grant was received
	leaseEnd       time.Duration // earliest possible expiry of that grant's lease
	completedAt    time.Duration // when a response first showed the event as completed, or 0
	completedFence int64         // fencing token of the acknowledged completion, or 0
	inFlight       int32         // claims awaiting a response
	claimed        bool          // at least one claim was sent
	// claimFailed is set once a claim fails. The server may then hold a grant that no client received.
	claimFailed bool
	// unprotected is set once a handler runs unprotected. It may complete without a fencing token.
	unprotected bool
	// completionSent is set once a completion is sent. A DUPLICATE before that is a violation.
	completionSent bool
}

// Violation describes a response that violates a guarantee.
type Violation struct {
	Event uint64
	Rule  string
	What  string
}

// The load test numbers its events consecutively, so they are stored in arrays (chunks), which
// avoids an allocation per event.
const (
	chunkLen    = 1024
	lockStripes = 16
)

type chunk struct {
	locks   [lockStripes]sync.Mutex
	events  [chunkLen]event
	settled bool // dropped by Oracle.Settle; written with all locks held
}

// Oracle tracks the events of one traffic stream. It is safe for concurrent use.
type Oracle struct {
	result func(n uint64, fence int64) []byte

	mu     sync.RWMutex
	chunks map[uint64]*chunk
	lowest uint64 // a missing chunk below this index was dropped by Settle
}

// New returns an oracle. The given function must deterministically return the result that an
// attempt stores, from the event's number and the attempt's fencing token.
func New(result func(n uint64, fence int64) []byte) *Oracle {
	return &Oracle{result: result, chunks: map[uint64]*chunk{}}
}

// lock locks event n and returns it with its mutex. It returns nil if Settle has dropped the event.
func (o *Oracle) lock(n uint64) (*event, *sync.Mutex) {
	index := n / chunkLen
	o.mu.RLock()
	c := o.chunks[index]
	o.mu.RUnlock()
	if c == nil {
		c = o.chunk(index)
	}
	if c == nil {
		return nil, nil
	}
	mu := &c.locks[n%lockStripes]
	mu.Lock()
	if c.settled {
		mu.Unlock()
		return nil, nil
	}
	return &c.events[n%chunkLen], mu
}

// chunk returns the chunk with the given index and creates it if needed. It returns nil if Settle
// has dropped it.
func (o *Oracle) chunk(index uint64) *chunk {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.chunks[index]
	if c == nil && index >= o.lowest {
		c = &chunk{}
		o.chunks[index] = c
	}
	return c
}

// Asking notes that a claim of event n is about to be sent. Claimed must follow.
func (o *Oracle) Asking(n uint64) {
	if e, mu := o.lock(n); e != nil {
		e.claimed = true
		e.inFlight++
		mu.Unlock()
	}
}

// Completing notes that a completion is about to be sent.
func (o *Oracle) Completing(n uint64) {
	if e, mu := o.lock(n); e != nil {
		e.completionSent = true
		mu.Unlock()
	}
}

// Completed records the outcome of a completion, and returns a violation or nil.
func (o *Oracle) Completed(n uint64, c *Completion) *Violation {
	e, mu := o.lock(n)
	if e == nil {
		return nil
	}
	defer mu.Unlock()
	if !c.Acknowledged {
		return nil
	}
	rule, detail := e.checkCompletion(c)
	e.completedFence = c.Fence
	e.markCompleted(c.Answered)
	return violation(n, rule, detail)
}

// Claimed records the outcome of a claim, and returns a violation or nil.
func (o *Oracle) Claimed(n uint64, c *Claim) *Violation {
	e, mu := o.lock(n)
	if e == nil {
		return nil
	}
	defer mu.Unlock()
	rule, detail := e.checkClaim(n, c, o.result)
	e.recordClaim(c)
	return violation(n, rule, detail)
}

func violation(n uint64, rule, detail string) *Violation {
	if rule == "" {
		return nil
	}
	return &Violation{Event: n, Rule: rule, What: detail}
}

// Settle drops the state of the events below n, which must not be claimed again. It drops only
// whole chunks, and leaves chunks with claims in flight for a later call. It calls onNoWinner for
// each event that was claimed but never granted, unless a failed or unprotected claim explains
// that.
func (o *Oracle) Settle(n uint64, onNoWinner func(n uint64)) {
	below := n / chunkLen
	o.mu.Lock()
	o.lowest = max(o.lowest, below)
	old := map[uint64]*chunk{}
	for index, c := range o.chunks {
		if index < below || n == All {
			old[index] = c
		}
	}
	o.mu.Unlock()
	for index, c := range old {
		noWinner, settled := c.settle(n == All)
		if !settled {
			continue
		}
		o.mu.Lock()
		delete(o.chunks, index)
		o.mu.Unlock()
		for _, i := range noWinner {
			onNoWinner(index*chunkLen + i)
		}
	}
}

// settle marks the chunk as dropped and returns the indexes of its events that were claimed but
// never granted. Unless force is true, it does nothing while claims are in flight.
func (c *chunk) settle(force bool) (noWinner []uint64, settled bool) {
	for i := range c.locks {
		c.locks[i].Lock()
		defer c.locks[i].Unlock()
	}
	for i := range c.events {
		e := &c.events[i]
		if e.inFlight > 0 && !force {
			return nil, false
		}
		if e.claimed && e.inFlight == 0 && e.fence == 0 && !e.claimFailed && !e.unprotected && !e.completionSent {
			noWinner = append(noWinner, uint64(i))
		}
	}
	c.settled = true
	return noWinner, true
}

// All makes [Oracle.Settle] drop every event, even with claims in flight.
const All = ^uint64(0)

// Known returns the number of tracked events, rounded up to whole chunks.
func (o *Oracle) Known() int {
	o.mu.RLock()
	defer o.mu.RUnlock()
	return len(o.chunks) * chunkLen
}

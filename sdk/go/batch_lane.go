package warifu

import (
	"context"
	"math"
	"runtime"
	"sync"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

const (
	// laneCallersMax is the most concurrent callers that share the lane. More fill their batches
	// anyway, and are faster if claims and completions overlap.
	laneCallersMax = 8
	// laneHoldMax bounds how long a slow request holds back the next.
	laneHoldMax = 50 * time.Millisecond
)

// sharedLane sends a small client's claims and completions together, one request at a time. Such a
// client would otherwise pay for a request on almost every call. The lane takes its calls from the
// batchers' queues.
type sharedLane struct {
	client *Client
	hold   *time.Timer // calls release

	// These belong to the sender.
	claims    []*call[claimItem, *warifuv1.BatchClaimResult]
	completes []*call[completeItem, *warifuv1.BatchCompleteResult]

	mu struct {
		sync.Mutex
		sending bool
		holding bool
	}
}

func newSharedLane(c *Client) *sharedLane {
	l := &sharedLane{client: c}
	l.hold = time.AfterFunc(math.MaxInt64, l.release) // must not fire while the client is incomplete
	l.hold.Stop()
	return l
}

// suits reports whether calls should use the lane, which may be nil. On a far server, waiting for
// the request in flight would cost more than a request does.
func (l *sharedLane) suits() bool {
	return l != nil && l.client.gate.callers() <= laneCallersMax && l.client.streams.Pairs()
}

// takeOver makes the caller the sender, if there is none. It must then call handOver.
func (l *sharedLane) takeOver() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	idle := !l.mu.sending
	l.mu.sending = true
	return idle
}

func (l *sharedLane) handOver() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.sending = l.waiting() > 0; l.mu.sending {
		l.client.background.Go(l.run)
	} else {
		l.stopHolding()
	}
}

// queued is called after a call was added to a batcher's queue.
func (l *sharedLane) queued() {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.mu.sending:
		l.mu.sending = true
		l.client.background.Go(l.run)
	case !l.mu.holding:
		l.mu.holding = true
		l.hold.Reset(laneHoldMax)
	}
}

// stopHolding cancels the timer. The caller holds mu.
func (l *sharedLane) stopHolding() {
	if l.mu.holding {
		l.mu.holding = false
		l.hold.Stop()
	}
}

// release leaves the queued calls to the batchers' own senders.
func (l *sharedLane) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopHolding()
	l.startOwnSenders()
}

func (l *sharedLane) startOwnSenders() {
	l.client.completes.expireHold()
	l.client.claims.expireHold()
}

func (l *sharedLane) waiting() int { return l.client.claims.waiting() + l.client.completes.waiting() }

func (l *sharedLane) yield() int {
	runtime.Gosched()
	return l.waiting()
}

func (l *sharedLane) run() {
	growStack(0)
	for l.take() {
		switch {
		case len(l.completes) == 0:
			l.sendClaims(context.Background())
		case len(l.claims) == 0:
			l.sendCompletes(context.Background())
		default:
			l.client.streams.Pair(l.sendClaims, l.sendCompletes)
		}
		if len(l.claims)+len(l.completes) > 1 || l.waiting() > 0 { // a lone caller has nobody to wait for
			gather(laneCallersMax, l.yield)
		}
	}
}

func (l *sharedLane) sendClaims(ctx context.Context) { l.client.claims.sendBatch(ctx, l.claims) }
func (l *sharedLane) sendCompletes(ctx context.Context) {
	l.client.completes.sendBatch(ctx, l.completes)
}

// take fills the next batches. If it returns false, the sender must exit.
func (l *sharedLane) take() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopHolding()
	clear(l.claims) // these calls belong to their callers again
	clear(l.completes)
	l.claims, l.completes = l.claims[:0], l.completes[:0]
	if l.suits() {
		l.claims, l.completes = l.client.claims.takeForLane(l.claims), l.client.completes.takeForLane(l.completes)
	} else {
		l.startOwnSenders()
	}
	l.mu.sending = len(l.claims)+len(l.completes) > 0
	return l.mu.sending
}

// takeForLane returns the next batch. Calls that do not fit go to the batcher's own senders.
func (b *batcher[I, R]) takeForLane(batch []*call[I, R]) []*call[I, R] {
	b.mu.Lock()
	defer b.mu.Unlock()
	batch = b.fill(batch)
	b.sendOverdue()
	return batch
}

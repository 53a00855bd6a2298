package batch

import (
	"context"
	"math"
	"runtime"
	"sync"
	"time"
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
	cfg               *Config
	claims, completes laneMember
	hold              *time.Timer // calls release

	mu struct {
		sync.Mutex
		sending bool
		holding bool
	}
}

// laneMember is a Batcher of any item type.
type laneMember interface {
	waiting() int
	expireHold()
	takeForLane(suits bool) int
	sendForLane(context.Context)
}

// ShareLane lets two unused batchers send together. Their connection must have streams.
func ShareLane[I1, I2 any, R1, R2 Reply](claims *Batcher[I1, R1], completes *Batcher[I2, R2]) {
	l := &sharedLane{cfg: &claims.cfg, claims: claims, completes: completes}
	l.hold = time.AfterFunc(math.MaxInt64, l.release)
	l.hold.Stop()
	claims.lane = l
	completes.lane = l
}

// suits reports whether calls should use the lane, which may be nil. On a far server, waiting for
// the request in flight would cost more than a request does.
func (l *sharedLane) suits() bool {
	return l != nil && l.cfg.Callers() <= laneCallersMax && l.cfg.Conn.Streams.Pairs()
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
	l.mu.sending = l.waiting() > 0
	if l.mu.sending {
		l.cfg.Background.Go(l.run)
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
		l.cfg.Background.Go(l.run)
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
	l.completes.expireHold()
	l.claims.expireHold()
}

func (l *sharedLane) waiting() int { return l.claims.waiting() + l.completes.waiting() }

func (l *sharedLane) yield() int {
	runtime.Gosched()
	return l.waiting()
}

func (l *sharedLane) run() {
	growStack(0)
	for {
		claims, completes := l.take()
		switch {
		case claims+completes == 0:
			return
		case completes == 0:
			l.claims.sendForLane(context.Background())
		case claims == 0:
			l.completes.sendForLane(context.Background())
		default:
			l.cfg.Conn.Streams.Pair(l.claims.sendForLane, l.completes.sendForLane)
		}
		if claims+completes > 1 || l.waiting() > 0 { // a lone caller has nobody to wait for
			gather(laneCallersMax, l.yield)
		}
	}
}

// take fills the next batches and returns their lengths. If both are empty, the sender must exit.
func (l *sharedLane) take() (claims, completes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopHolding()
	suits := l.suits()
	if !suits {
		l.startOwnSenders()
	}
	claims = l.claims.takeForLane(suits)
	completes = l.completes.takeForLane(suits)
	l.mu.sending = claims+completes > 0
	return claims, completes
}

// takeForLane replaces the lane's batch and returns its length, which is 0 unless the lane suits.
// Calls that do not fit go to the batcher's own senders.
func (b *Batcher[I, R]) takeForLane(suits bool) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.laneBatch) // these calls belong to their callers again
	b.laneBatch = b.laneBatch[:0]
	if suits {
		b.laneBatch = b.fill(b.laneBatch)
		b.sendOverdue()
	}
	return len(b.laneBatch)
}

func (b *Batcher[I, R]) sendForLane(ctx context.Context) { b.sendBatch(ctx, b.laneBatch) }

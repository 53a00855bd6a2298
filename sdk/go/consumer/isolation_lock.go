package consumer

import (
	"context"
	"sync"
	"time"
)

// gate lets an attempt that is suspected of crashing the worker run alone, so that a crash can be
// blamed on it. Normal attempts share the lock, and a suspect holds it exclusively. Unlike a
// sync.RWMutex, it waits for a holder only up to a limit, because a handler can hang.
type gate struct {
	turn chan struct{} // a semaphore, held by the attempt that runs alone

	mu       sync.Mutex
	running  *cohort
	wanted   int           // attempts that run alone or are waiting to
	reopened chan struct{} // closed when wanted returns to 0
}

// cohort counts the running normal attempts that entered since the last call of drain.
type cohort struct {
	size    int
	drained chan struct{} // created by drain; closed when size reaches 0
}

func newGate() *gate { return &gate{turn: make(chan struct{}, 1), running: &cohort{}} }

// enter waits until no attempt wants to run alone, or ctx ends.
func (g *gate) enter(ctx context.Context) (leave func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.wanted > 0 && ctx.Err() == nil {
		reopened := g.reopened
		g.mu.Unlock()
		select {
		case <-reopened:
		case <-ctx.Done():
		}
		g.mu.Lock()
	}
	c := g.running
	c.size++
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if c.size--; c.size == 0 && c.drained != nil {
			close(c.drained)
		}
	}
}

// enterAlone acquires the lock exclusively. After earlier suspects have had their turn, it waits
// for the running attempts to leave, and then keeps others out. The time limit applies to each of
// these two phases. It returns early if ctx ends.
func (g *gate) enterAlone(ctx context.Context, limit time.Duration) (leave func()) {
	g.want(1)
	select {
	case g.turn <- struct{}{}:
	case <-ctx.Done():
		g.want(-1)
		return func() {}
	}
	select {
	case <-g.drain():
	case <-time.After(limit):
	case <-ctx.Done():
	}
	reopen := sync.OnceFunc(func() {
		<-g.turn
		g.want(-1)
	})
	timer := time.AfterFunc(limit, reopen)
	return func() {
		timer.Stop()
		reopen()
	}
}

func (g *gate) want(delta int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.wanted == 0 {
		g.reopened = make(chan struct{})
	}
	if g.wanted += delta; g.wanted == 0 {
		close(g.reopened)
	}
}

// drain returns a channel that is closed when the running attempts have left. It starts a new
// cohort, so that a hung attempt delays only one isolated run.
func (g *gate) drain() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.running
	g.running, c.drained = &cohort{}, make(chan struct{})
	if c.size == 0 {
		close(c.drained)
	}
	return c.drained
}

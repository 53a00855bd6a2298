package consumer

import (
	"context"
	"sync"
	"time"
)

// isolationLock lets an attempt that is suspected of crashing the worker run alone, so that a crash can be
// blamed on it. Normal attempts share the lock, and a suspect holds it exclusively. Unlike a
// sync.RWMutex, it waits for a holder only up to a limit, because a handler can hang.
type isolationLock struct {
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
	leave   func()        // shared, to save an allocation for each attempt
}

func newIsolationLock() *isolationLock {
	l := &isolationLock{turn: make(chan struct{}, 1)}
	l.running = l.newCohort()
	return l
}

func (l *isolationLock) newCohort() *cohort {
	c := &cohort{}
	c.leave = func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if c.size--; c.size == 0 && c.drained != nil {
			close(c.drained)
		}
	}
	return c
}

// enter waits until no attempt wants to run alone, or ctx ends.
func (l *isolationLock) enter(ctx context.Context) (leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.wanted > 0 && ctx.Err() == nil {
		reopened := l.reopened
		l.mu.Unlock()
		select {
		case <-reopened:
		case <-ctx.Done():
		}
		l.mu.Lock()
	}
	l.running.size++
	return l.running.leave
}

// enterAlone acquires the lock exclusively. After earlier suspects have had their turn, it waits up
// to the time limit for the running attempts to leave. It then keeps others out, again up to the
// time limit. It returns early if ctx ends.
func (l *isolationLock) enterAlone(ctx context.Context, limit time.Duration) (leave func()) {
	l.want(1)
	select {
	case l.turn <- struct{}{}:
	case <-ctx.Done():
		l.want(-1)
		return func() {}
	}
	select {
	case <-l.drain():
	case <-time.After(limit):
	case <-ctx.Done():
	}
	reopen := sync.OnceFunc(func() {
		<-l.turn
		l.want(-1)
	})
	timer := time.AfterFunc(limit, reopen)
	return func() {
		timer.Stop()
		reopen()
	}
}

// isWanted reports whether an attempt runs alone, or waits to.
func (l *isolationLock) isWanted() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.wanted > 0
}

func (l *isolationLock) want(delta int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.wanted == 0 {
		l.reopened = make(chan struct{})
	}
	if l.wanted += delta; l.wanted == 0 {
		close(l.reopened)
	}
}

// drain returns a channel that is closed when the running attempts have left. It starts a new
// cohort, so the next call waits only for attempts that enter from now on. Otherwise every later
// suspect would wait for the same hung attempt.
func (l *isolationLock) drain() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.running
	l.running, c.drained = l.newCohort(), make(chan struct{})
	if c.size == 0 {
		close(c.drained)
	}
	return c.drained
}

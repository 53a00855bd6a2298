package webhook

import (
	"context"
	"sync"
)

// semaphore admits as many holders as its capacity.
type semaphore chan struct{}

// acquire reports false if ctx is cancelled first.
func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) release() { <-s }

// lanes limits each group to one request at a time, so that a group with a
// backlog cannot occupy every connection.
type lanes struct {
	mu      sync.Mutex
	byGroup map[int64]*lane
}

type lane struct {
	turn  semaphore
	users int
}

// join returns the group's lock. Locks are reference-counted, so the caller must call leave.
func (l *lanes) join(group int64) (turn semaphore, leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.byGroup[group]
	if own == nil {
		own = &lane{turn: make(semaphore, 1)}
		l.byGroup[group] = own
	}
	own.users++
	return own.turn, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if own.users--; own.users == 0 {
			delete(l.byGroup, group)
		}
	}
}

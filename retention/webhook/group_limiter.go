package webhook

import (
	"context"
	"sync"
)

type semaphore chan struct{}

// acquire waits for room in the semaphore. It returns false if ctx is canceled during the wait.
func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) release() { <-s }

// groupLimiter allows one webhook request at a time for each group of messages, such as a tenant's.
// A group with a backlog therefore cannot occupy every connection.
type groupLimiter struct {
	mu      sync.Mutex
	byGroup map[int64]*groupLock
}

type groupLock struct {
	lock  semaphore
	users int
}

// join returns the group's lock. Locks are reference-counted, so the caller must call leave.
func (l *groupLimiter) join(group int64) (lock semaphore, leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry := l.byGroup[group]
	if entry == nil {
		entry = &groupLock{lock: make(semaphore, 1)}
		l.byGroup[group] = entry
	}
	entry.users++
	return entry.lock, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if entry.users--; entry.users == 0 {
			delete(l.byGroup, group)
		}
	}
}

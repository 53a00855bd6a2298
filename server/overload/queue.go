package overload

import (
	"context"
	"errors"
	"time"
)

// A Limiter bounds the number of concurrent calls. Each running call holds a slot, and other calls
// wait in one queue per priority class. A controller measures latency over short time windows, and
// adjusts the number of slots after each.

// waiter is a call queued for a slot. Limiter.mu guards all fields except ready and timer.
type waiter struct {
	ready chan struct{} // signaled when the waiter gets a slot or is rejected
	timer *time.Timer

	class    Class
	err      error // nil if the waiter got a slot
	decided  bool
	since    time.Duration
	deadline time.Duration // 0 means no deadline

	older, newer *waiter
}

func newWaiter(wait time.Duration) *waiter {
	w := &waiter{ready: make(chan struct{}, 1), timer: time.NewTimer(wait)}
	w.timer.Stop() // Limiter.wait starts it
	return w
}

// queue holds the waiters of one class.
type queue struct {
	oldest, newest *waiter
}

func (q *queue) push(w *waiter) {
	w.older, w.newer = q.newest, nil
	if q.newest != nil {
		q.newest.newer = w
	} else {
		q.oldest = w
	}
	q.newest = w
}

func (q *queue) remove(w *waiter) {
	if w.older != nil {
		w.older.newer = w.newer
	} else {
		q.oldest = w.newer
	}
	if w.newer != nil {
		w.newer.older = w.older
	} else {
		q.newest = w.older
	}
	w.older, w.newer = nil, nil
}

// admit acquires a slot and returns nil, or queues a waiter, or returns ErrOverloaded. It requires
// mu. now is untimed if the caller has not read the clock. A new call cannot overtake queued ones,
// because a freed slot goes to a waiter before mu is unlocked.
func (l *Limiter) admit(c Class, now time.Duration) (*waiter, error) {
	if now != untimed {
		l.advance(now)
	}
	if l.slotAvailable(c) {
		l.acquire(c)
		return nil, nil
	}
	if now == untimed {
		now = l.now()
	}
	if l.queueFull(c) {
		return nil, l.reject(c)
	}
	w := l.waiters.Get().(*waiter)
	w.class, w.since, w.decided, w.err, w.deadline = c, now, false, nil, 0
	l.mu.queues[c].push(w)
	l.mu.waiting++
	l.classes[c].queued.Add(1)
	return w, nil
}

// queueFull reports whether a new waiter of class c would be expected to time out.
func (l *Limiter) queueFull(c Class) bool {
	limit := l.queueMax.Load()
	if c == Finish {
		limit *= finishWaitFactor
	}
	return l.classes[c].queued.Load() >= limit
}

// slotAvailable reports whether a call of class c may start. Some slots are reserved for the Finish
// class, whose calls act on existing grants. It requires mu.
func (l *Limiter) slotAvailable(c Class) bool {
	limit := l.mu.control.Limit()
	switch c {
	case Finish:
		return l.mu.working < limit
	case Console:
		return l.mu.working < unreserved(limit) && l.mu.byClass[Console] < max(1, limit/consoleShare)
	case Claim, Read:
	}
	return l.mu.working < unreserved(limit)
}

func (l *Limiter) acquire(c Class) {
	l.mu.working++
	l.mu.byClass[c]++
	l.classes[c].admitted.Add(1)
	l.mu.control.Admitted(l.mu.working)
}

// release frees a slot and dispatches waiters. It requires mu.
func (l *Limiter) release(c Class, now time.Duration) {
	l.mu.working--
	l.mu.byClass[c]--
	if now == untimed {
		if l.mu.waiting == 0 {
			return
		}
		now = l.now()
	}
	if !l.advance(now) {
		l.dispatch(now)
	}
}

// advance ends the measurement window if it is due, and applies the controller's new limits. It
// reports whether the window ended, and requires mu.
func (l *Limiter) advance(now time.Duration) bool {
	control := l.mu.control
	if !control.Due(now) {
		return false
	}
	control.Close(now, int(l.rejected.Swap(0)))
	l.slots.Store(int64(control.Limit()))
	l.overload.Store(int64(control.Overload() * 1000))
	l.queueMax.Store(int64(control.Queue(l.cfg.QueueWait)))
	l.dense.Store(control.Dense())
	l.dispatch(now)
	return true
}

// dispatch gives free slots to waiters, highest class first. It rejects a waiter that would
// probably miss its deadline, judging by the median latency of its class.
func (l *Limiter) dispatch(now time.Duration) {
	if l.mu.waiting == 0 {
		return
	}
	for c := Finish; ; c-- {
		for l.mu.queues[c].oldest != nil && l.slotAvailable(c) {
			w := l.next(c, now)
			if w.deadline != 0 && w.deadline-now < l.mu.control.Median(c) {
				l.wake(w, now, ErrTooLate)
				continue
			}
			l.acquire(c)
			l.wake(w, now, nil)
		}
		if c == 0 {
			return
		}
	}
}

// next picks the waiter to serve. The order is normally FIFO, and LIFO once the oldest waiter has
// used half its timeout. Under sustained overload, FIFO would delay every call by the full timeout.
// LIFO serves most calls promptly, and drops those that would have been late anyway.
func (l *Limiter) next(c Class, now time.Duration) *waiter {
	q := &l.mu.queues[c]
	if now-q.oldest.since > l.cfg.queueTimeout(c)/2 {
		return q.newest
	}
	return q.oldest
}

// wake dequeues w and delivers err, which is nil if w got a slot. It requires mu.
func (l *Limiter) wake(w *waiter, now time.Duration, err error) {
	l.unqueue(w, now)
	if err != nil {
		l.countShed(w.class)
	}
	w.err, w.decided = err, true
	w.ready <- struct{}{} // buffered and signaled once, so it never blocks
}

// wait blocks until w gets a slot or fails, and returns the current time.
func (l *Limiter) wait(ctx context.Context, w *waiter) (time.Duration, error) {
	w.timer.Reset(l.cfg.queueTimeout(w.class))
	var waitErr error
	select {
	case <-w.ready:
	case <-w.timer.C:
		waitErr = ErrOverloaded
	case <-ctx.Done():
		waitErr = ctx.Err()
	}
	w.timer.Stop()
	now := l.now()
	l.mu.Lock()
	err := l.endWait(w, now, waitErr)
	l.mu.Unlock()
	l.waiters.Put(w)
	return now, err
}

// endWait returns the result of a wait. If w got a slot just as its queue timeout fired, it keeps
// the slot. If it got one just as the call was canceled, the slot is released. endWait requires mu.
func (l *Limiter) endWait(w *waiter, now time.Duration, waitErr error) error {
	canceled := waitErr != nil && !errors.Is(waitErr, ErrOverloaded)
	switch {
	case waitErr == nil:
		return w.err
	case w.decided:
		<-w.ready
		if canceled && w.err == nil {
			l.release(w.class, now)
			return waitErr
		}
		return w.err
	}
	l.unqueue(w, now)
	if canceled {
		return waitErr
	}
	return l.reject(w.class)
}

func (l *Limiter) unqueue(w *waiter, now time.Duration) {
	l.mu.queues[w.class].remove(w)
	l.mu.waiting--
	l.classes[w.class].queued.Add(-1)
	l.mu.waited += now - w.since
}

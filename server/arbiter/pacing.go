package arbiter

import (
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// On a near database, the fixed cost of a transaction outweighs the wait for one. A batch therefore
// holds back the next, which grows meanwhile. On a far database, batches overlap to hide the latency.
// They start evenly spaced, or a burst would take every sender and leave none for a whole round trip.

const (
	// farLatency is the batch duration from which a store counts as far. A load that one sender
	// cannot carry also reaches it, because the batches grow.
	farLatency = 5 * time.Millisecond
	// holdMax bounds how long a stalled batch, such as one with a locked row, holds back others.
	holdMax = 20 * time.Millisecond
)

// latencyWindow holds the durations of the latest batches.
type latencyWindow struct {
	durations [16]time.Duration
	next      int
}

func (w *latencyWindow) add(d time.Duration) {
	w.durations[w.next] = d
	w.next = (w.next + 1) % len(w.durations)
}

// hold returns how long a batch in flight holds back the next.
func (w *latencyWindow) hold(senders int) time.Duration {
	latency := slices.Min(w.durations[:]) // the minimum ignores pauses and lock waits
	if latency < farLatency {
		return holdMax
	}
	return min(latency/time.Duration(senders), holdMax)
}

// canSend reports whether another batch may start. l.mu must be held.
func (l *lane[Q, A]) canSend() bool {
	held := (l.mu.holder != nil || l.mu.following) && l.mu.invitation == nil
	return l.mu.sending < l.senders && !held || l.mu.items >= claim.BatchItemsMax
}

// startSending counts b as in flight. l.mu must be held.
func (l *lane[Q, A]) startSending(b *batch[Q, A]) {
	l.mu.sending++
	if l.clock == nil {
		return
	}
	b.started, l.mu.holder = l.clock(), b
	l.holdTimer.Reset(l.mu.latency.hold(l.senders))
}

// stopSending is called when b has ended. l.mu must be held. Its sender goes on to take the next
// batch itself, so the other senders are woken only if the lane is closed and they must exit.
func (l *lane[Q, A]) stopSending(b *batch[Q, A]) {
	l.mu.sending--
	b.member.Leave()
	if b.member = nil; l.follower != nil && !l.queued() {
		l.follower.unfollow()
	}
	if l.clock != nil && len(b.items) > 0 {
		l.mu.latency.add(l.clock() - b.started)
	}
	if l.mu.holder == b {
		l.mu.holder = nil
		l.holdTimer.Stop()
	}
	if l.mu.state == laneClosed {
		l.workReady.Broadcast()
	}
}

func (l *lane[Q, A]) expireHold() {
	l.mu.Lock()
	l.mu.holder = nil
	l.mu.Unlock()
	l.workReady.Signal()
}

package arbiter

import (
	"time"

	"github.com/warifu/warifu/internal/txgroup"
)

// Many small calls make small batches, whose cost is mostly the round trip and the commit. Under
// such a load, transitions wait for the next batch of claims and share its transaction. Batches of
// large calls do not, because they finish sooner side by side.

const (
	// Sharing starts with a batch of at least crowdCalls calls, and ends after crowdBatches batches
	// with fewer.
	crowdCalls   = 4
	crowdBatches = 8
	// smallCallItems is the largest mean size of the calls in a batch that shares.
	smallCallItems = 2
	// sharedItemsMax is the size of the largest batch that shares.
	sharedItemsMax = 64
	// joinWaitMax bounds how long the batches of one transaction wait for each other.
	joinWaitMax = 5 * time.Millisecond
)

// follower is a lane whose batches can share the transactions of another lane, its leader. The
// leader calls it with the leader's mutex held.
type follower interface {
	follow(leader *txgroup.Member, wait time.Duration)
	unfollow()
}

// share makes b a member of a group, if it is to share a transaction. l.mu must be held.
func (l *lane[Q, A]) share(b *batch[Q, A]) {
	if l.follower == nil {
		return
	}
	switch {
	case len(b.items) > min(smallCallItems*len(b.calls), sharedItemsMax):
		l.mu.crowded = 0
	case len(b.calls) >= crowdCalls:
		l.mu.crowded = crowdBatches
	case l.mu.crowded > 0:
		l.mu.crowded--
	}
	if l.mu.crowded == 0 {
		l.follower.unfollow()
		return
	}
	b.member = txgroup.New(joinWaitMax)
	// The follower's wait outlasts the hold, so that the next batch can still invite it.
	l.follower.follow(b.member, min(2*l.mu.latency.hold(l.senders), holdMax))
}

// follow sends the queued calls in the leader's group. Later calls wait for the next follow or
// unfollow, but for at most wait. A lane with a large batch or no free sender does not follow.
func (l *lane[Q, A]) follow(leader *txgroup.Member, wait time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.following = l.mu.sending < l.senders && l.mu.items <= sharedItemsMax; !l.mu.following {
		l.workReady.Signal()
		return
	}
	l.followTimer.Reset(wait)
	if l.queued() {
		l.mu.invitation.Leave()
		l.mu.invitation = leader.Add()
		l.workReady.Signal()
	}
}

func (l *lane[Q, A]) unfollow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.following && l.queued() {
		l.workReady.Signal()
	}
	l.mu.following = false
	l.followTimer.Stop()
}

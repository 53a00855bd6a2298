package consumer

import (
	"cmp"
	"context"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/progress"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A worker that stops during an outage leaves its completions and failure reports in parked copies. Until someone has
// read them, their events look crashed, and a duplicate in the source would run again. Kafka makes such duplicates itself,
// because it rereads from the first unfinished record. A worker therefore reads the copies before it believes in a crash.

const (
	// The parking destination counts as read once no copy has arrived for parkedQuiet, or after parkedReadMax.
	parkedQuiet   = 500 * time.Millisecond
	parkedReadMax = 10 * time.Second
)

// parkedHeadStart returns the time that a new worker allows for the first parked copies to arrive.
func parkedHeadStart(s *Settings) time.Duration {
	if s.Order == OrderPerKey {
		return 8 * time.Second // Kafka must first rebalance the parking topic's group
	}
	return time.Second
}

// awaitUnreadCopies reads the parked copies unless it has done so since the crash. A full or paused subscription can hide
// one for any time. It reports whether to claim again: a copy has arrived, or a dead letter is next, which is final.
func (l *loop) awaitUnreadCopies(found *progress.Progress) (outdated bool) {
	crashedAt := time.Now().Add(-found.Age)
	if l.replay != nil || !cmp.Or(l.parkedRead.Load(), &time.Time{}).Before(crashedAt.Add(parkedQuiet)) {
		return false
	}
	received := &l.subscribers[1].received
	before := received.Load()
	l.awaitParked(l.stopping)
	return received.Load() != before || found.Crashes > delivery.ParkAtCrashes
}

// awaitParked fetches all parked copies, whether they are due or not.
func (l *loop) awaitParked(ctx context.Context) {
	parked := l.subscribers[1]
	parked.window.addReaders(1)
	defer parked.window.addReaders(-1)
	for end, seen := time.Now().Add(parkedReadMax), int64(-1); seen != parked.received.Load() && time.Now().Before(end); {
		seen = parked.received.Load()
		_ = backoff.Sleep(ctx, max(time.Until(l.parkedReadAt), parkedQuiet))
	}
	l.parkedRead.Store(new(time.Now()))
}

package batch

import "time"

const (
	// holdMax bounds how long a small batch is held back to let it grow.
	holdMax = 20 * time.Millisecond

	// A server counts as far after slowStreakFirst responses that each took farLatency or more. Once it
	// has responded faster, it takes slowStreakLater, because load is then the likelier cause.
	farLatency      = 5 * time.Millisecond
	slowStreakFirst = 16
	slowStreakLater = 1024
	// eagerCallsMax is how many concurrent calls go to a far server without waiting for each other.
	eagerCallsMax = 8
)

// distance classifies the server, including its database, as near or far.
type distance struct {
	slowStreak int
	wasFast    bool
}

func (d *distance) observe(latency time.Duration) {
	if latency < farLatency {
		*d = distance{wasFast: true}
	} else if !d.far() {
		d.slowStreak++
	}
}

func (d *distance) far() bool {
	return d.slowStreak >= slowStreakLater || !d.wasFast && d.slowStreak >= slowStreakFirst
}

// eager reports whether the queued calls skip batching. A batch of a few calls saves little, and
// waiting for it costs a round trip. The caller holds mu.
func (b *Batcher[I, R]) eager() bool {
	return b.cfg.Adaptive && b.mu.distance.far() && b.mu.sent+len(b.mu.queue) <= eagerCallsMax
}

// needsSender reports whether the queue justifies another sender. The caller holds mu.
func (b *Batcher[I, R]) needsSender() bool {
	if b.eager() {
		return b.mu.active < eagerCallsMax
	}
	return b.mu.active < b.cfg.Senders && b.worthSending()
}

// worthSending reports whether enough calls are queued to start another request: as many as are in
// flight, or a full batch. Without this rule, two senders would split the calls into ever smaller
// batches, each of which costs the server a commit. When it returns false, it schedules expireHold
// to limit the wait. An empty queue needs no timer, so it gives true. The caller holds mu.
func (b *Batcher[I, R]) worthSending() bool {
	if len(b.mu.queue) == 0 || len(b.mu.queue) >= min(b.mu.sent, b.cfg.ItemsMax) || b.mu.overdue || b.eager() {
		return true
	}
	if !b.mu.holding {
		b.mu.holding = true
		time.AfterFunc(holdMax, b.expireHold)
	}
	return false
}

// expireHold sends the queued calls after holdMax, even if an earlier request is stuck.
func (b *Batcher[I, R]) expireHold() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.holding = false
	b.sendOverdue()
}

// sendOverdue has the queued calls sent, however few they are. The caller holds mu.
func (b *Batcher[I, R]) sendOverdue() {
	b.mu.overdue = len(b.mu.queue) > 0
	if b.mu.overdue && b.mu.active < b.cfg.Senders {
		b.mu.active++
		b.cfg.Background.Go(b.run)
	}
}

func (b *Batcher[I, R]) observeLatency(latency time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.distance.observe(latency)
}

package outbox

import (
	"errors"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// The relay publishes each key's events in order, so an event that cannot be published blocks the
// later ones with its key. Keys are hashed into partitions called slots. This file makes the relay
// skip failing topics and blocked slots for a while.

const (
	// suspendedMax bounds the number of topics that are skipped (suspended) at once. At that limit,
	// the whole relay backs off.
	suspendedMax = 64
	// recheckEvery is how soon a busy relay returns to a blocked slot.
	recheckEvery = time.Second
)

// cooldown returns how long to wait after a failed publish or an empty read that took the given
// time. Waiting four times as long limits such calls to about a fifth of the relay's time.
func cooldown(wasted time.Duration) time.Duration { return min(4*wasted, pauseMax) }

// topicBreaker is a circuit breaker for each topic. The relay does not read the events of a
// suspended topic, so they neither fill its batches nor make it wait for timeouts.
type topicBreaker struct {
	delayMin time.Duration
	mu       struct {
		sync.Mutex
		failed   map[string]suspension
		lastSent time.Time
	}
}

type suspension struct {
	failures int // consecutive
	until    time.Time
}

// record suspends or resumes topics according to the results of one call of Publish. It returns the
// topics that accepted a message, and the time since any topic last accepted one.
func (b *topicBreaker) record(messages []Message, errs []error, start, now time.Time) (accepted map[string]bool, sinceSent time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	accepted = map[string]bool{}
	for i, err := range errs {
		if err == nil {
			accepted[messages[i].Topic], b.mu.lastSent = true, now
			delete(b.mu.failed, messages[i].Topic)
		}
	}
	for i, err := range errs {
		topic := messages[i].Topic
		s, delay := b.mu.failed[topic], cooldown(now.Sub(start))
		switch {
		case accepted[topic], s.until.After(now):
		case errors.Is(err, ErrUnavailable):
			delay = max(delay, backoff.EqualJitter(b.delayMin, pauseMax, s.failures, rand.Float64()))
			b.suspend(topic, suspension{s.failures + 1, now.Add(delay)}, now)
		case errors.Is(err, ErrForbidden), errors.Is(err, ErrNoTopic): // the delay need not grow, because each event also backs off
			b.suspend(topic, suspension{until: now.Add(delay)}, now)
		}
	}
	return accepted, now.Sub(b.mu.lastSent)
}

// suspend records a topic's suspension. The caller holds b.mu.
func (b *topicBreaker) suspend(topic string, s suspension, now time.Time) {
	if b.mu.failed == nil {
		b.mu.failed = map[string]suspension{}
	}
	if len(b.mu.failed) == suspendedMax {
		maps.DeleteFunc(b.mu.failed, func(_ string, s suspension) bool { return !s.until.After(now) })
	}
	if len(b.mu.failed) < suspendedMax {
		b.mu.failed[topic] = s
	}
}

func (b *topicBreaker) suspended(now time.Time) (topics []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for topic, s := range b.mu.failed {
		if s.until.After(now) {
			topics = append(topics, topic)
		}
	}
	return topics
}

// blockedSlots tracks the slots whose waiting events were all blocked. The relay skips them so that
// other slots can fill its batches.
type blockedSlots struct {
	mu struct {
		sync.Mutex
		mask   int64 // one bit for each slot
		since  time.Time
		wasted time.Duration
	}
}

func (b *blockedSlots) add(slot int, start, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.mask == 0 {
		b.mu.since = now
	}
	b.mu.mask |= 1 << slot
	b.mu.wasted += now.Sub(start)
}

func (b *blockedSlots) mask(now time.Time) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.mu.since) > recheckEvery+cooldown(b.mu.wasted) {
		b.mu.mask, b.mu.wasted = 0, 0
	}
	return b.mu.mask
}

// reset forgets the slots, and returns how long to wait before reading them again.
func (b *blockedSlots) reset() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	rest := cooldown(b.mu.wasted)
	b.mu.mask, b.mu.wasted = 0, 0
	return rest
}

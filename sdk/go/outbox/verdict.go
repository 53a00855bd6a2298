package outbox

import (
	"errors"
	"strings"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// The states of an event.
const (
	stateWaiting = iota
	stateSent
	stateParked
	stateSkipped
)

// errorBytesMax bounds what is kept of an error's text.
const errorBytesMax = 1 << 10

// publishResult is what became of a message in one attempt.
type publishResult struct {
	ID    string `json:"id"`
	State int    `json:"state"`
	Delay int64  `json:"delay"` // microseconds to the next attempt
	Error string `json:"error"`
	// Uncounted delays the event without using one of its attempts.
	Uncounted bool `json:"uncounted"`
}

// retryPolicy is how often, and how far apart, a message is tried.
type retryPolicy struct {
	attemptsMax        int
	delayMin, delayMax time.Duration
}

// resultOf decides what follows from one attempt; random is in [0, 1). sinceSent is the time
// since the broker last accepted any message.
func (p retryPolicy) resultOf(m *Message, err error, sinceSent time.Duration, random float64) publishResult {
	if err == nil {
		return publishResult{ID: m.ID, State: stateSent}
	}
	v := publishResult{ID: m.ID, State: stateWaiting, Error: sanitizeError(err.Error())}
	previousDelay := backoff.EqualJitter(p.delayMin, p.delayMax, m.Attempt-2, 0)
	// Without a success since the previous attempt, the credentials may be at fault.
	allForbidden := errors.Is(err, ErrForbidden) && sinceSent > previousDelay
	if m.Attempt >= p.attemptsMax && !allForbidden || errors.Is(err, ErrPoison) {
		v.State = stateParked
		return v
	}
	v.Delay = backoff.EqualJitter(p.delayMin, p.delayMax, m.Attempt-1, random).Microseconds()
	return v
}

// sanitizeError makes of a text what every database takes.
func sanitizeError(text string) string {
	text = text[:min(len(text), errorBytesMax)]
	return strings.ReplaceAll(strings.ToValidUTF8(text, ""), "\x00", "")
}

// splitIntoWaves puts the messages of one key into different waves, in their order: the
// next is published when the one before has succeeded.
func splitIntoWaves(batch []Message) [][]Message {
	var all [][]Message
	seen := map[string]int{}
	for _, m := range batch {
		n := 0
		if m.Key != "" {
			n = seen[m.Key]
			seen[m.Key]++
		}
		if n == len(all) {
			all = append(all, nil)
		}
		all[n] = append(all[n], m)
	}
	return all
}

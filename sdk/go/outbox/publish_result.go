package outbox

import (
	"errors"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// The states of an event in the outbox table. A parked event is not retried until an operator acts.
const (
	stateWaiting = iota
	stateSent
	stateParked
	stateSkipped
)

// errorBytesMax bounds the stored text of a publish error.
const errorBytesMax = 1 << 10

// publishResult is the result of one attempt to publish a message. It is passed as JSON to
// queries/mark.sql, which updates the event's row.
type publishResult struct {
	ID    string `json:"id"`
	State int    `json:"state"`
	Delay int64  `json:"delay"` // microseconds to the next attempt
	Error string `json:"error"`
	// Uncounted delays the event without using one of its attempts.
	Uncounted bool `json:"uncounted"`
}

type retryPolicy struct {
	attemptsMax        int
	delayMin, delayMax time.Duration
}

// resultOf decides whether a message is sent, retried or parked after an attempt. sinceSent is the
// time since the broker last accepted any message. random is in [0, 1).
func (p retryPolicy) resultOf(m *Message, err error, sinceSent time.Duration, random float64) publishResult {
	if err == nil {
		return publishResult{ID: m.ID, State: stateSent}
	}
	result := publishResult{ID: m.ID, State: stateWaiting, Error: sanitizeError(err.Error())}
	previousDelay := backoff.EqualJitter(p.delayMin, p.delayMax, m.Attempt-2, 0)
	// If the broker has accepted no message at all since the previous attempt, ErrForbidden points
	// to wrong credentials rather than to this event. Keep retrying instead of parking it.
	allForbidden := errors.Is(err, ErrForbidden) && sinceSent > previousDelay
	if m.Attempt >= p.attemptsMax && !allForbidden || errors.Is(err, ErrPoison) {
		result.State = stateParked
		return result
	}
	result.Delay = backoff.EqualJitter(p.delayMin, p.delayMax, m.Attempt-1, random).Microseconds()
	return result
}

// sanitizeError truncates text and removes invalid UTF-8 and NUL, which a database may reject.
func sanitizeError(text string) string {
	text = text[:min(len(text), errorBytesMax)]
	return strings.ReplaceAll(strings.ToValidUTF8(text, ""), "\x00", "")
}

package outbox

import (
	"context"
	"errors"
	"slices"
)

// Publisher sends messages to a broker or another destination. The outbox relay calls it and
// retries failures. After too many failed attempts, the relay parks the message: it stays in the
// outbox, unsent, until an operator acts.
type Publisher interface {
	// Publish sends the messages and returns one error for each, in the same order. A nil error
	// means that the broker confirmed the message. An empty slice confirms all messages. No two
	// messages in a call have the same ordering key.
	//
	// Publish must return when ctx is done, and must be safe for concurrent use. The relay does not
	// recover from a panic.
	//
	// An error counts as a failed attempt unless it wraps [ErrUnavailable]. The relay makes no
	// exception for timeouts (RelayConfig.PublishTimeout), because it cannot tell whether the
	// broker or the message is at fault. [ErrPoison] parks the message at once.
	Publish(ctx context.Context, messages []Message) []error
}

// PublisherFunc adapts a function to the [Publisher] interface.
type PublisherFunc func(ctx context.Context, messages []Message) []error

// Publish calls f.
func (f PublisherFunc) Publish(ctx context.Context, messages []Message) []error {
	return f(ctx, messages)
}

// Errors that a [Publisher] wraps to classify a failure.
var (
	// ErrUnavailable means that the broker, or the node that stores the topic, cannot be reached.
	// The relay backs off from that topic and does not count an attempt.
	ErrUnavailable = errors.New("outbox: the broker is unavailable")
	// ErrForbidden means that the broker denies access to the topic. It counts as an attempt. The
	// relay parks the message only while the broker accepts other messages, so that losing all
	// permissions does not park the whole outbox.
	ErrForbidden = errors.New("outbox: the broker denies access to the topic")
	// ErrNoTopic means that the topic does not exist. It counts as an attempt.
	ErrNoTopic = errors.New("outbox: the topic does not exist")
	// ErrPoison means that the broker will never accept the message. The relay parks it
	// immediately.
	ErrPoison = errors.New("outbox: the broker will never accept the message")
)

var errResults = errors.New("outbox: the publisher did not return one result for each message")

// publish calls p and returns exactly one result per message. If p returns a wrong number of
// results, every message fails.
func publish(ctx context.Context, p Publisher, messages []Message) []error {
	errs := p.Publish(ctx, messages)
	if len(errs) == len(messages) {
		return errs
	}
	if len(errs) == 0 {
		return make([]error, len(messages))
	}
	return slices.Repeat([]error{errResults}, len(messages))
}

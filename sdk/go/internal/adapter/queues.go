// Package adapter has the helpers that the broker adapters share.
package adapter

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// Names holds a consumer's queue or topic names: the source that it reads, and the two destinations
// to which it forwards dead letters and parked messages.
type Names struct{ Source, DeadLetter, Parking string }

// From returns the queue or topic that a subscription reads.
func (n Names) From(s consumer.Subscription) string {
	switch {
	case s.DeadLetters:
		return n.DeadLetter
	case s.Parked:
		return n.Parking
	}
	return n.Source
}

// To returns the name of a destination.
func (n Names) To(d consumer.Destination) string {
	if d == consumer.Parking {
		return n.Parking
	}
	return n.DeadLetter
}

// Check rejects equal names, which would forward messages in a loop.
func (n Names) Check() error {
	if n.Source == n.DeadLetter || n.Source == n.Parking || n.DeadLetter == n.Parking {
		return consumer.ConfigError("the source %q, DeadLetter %q and Parking %q must differ", n.Source, n.DeadLetter, n.Parking)
	}
	return nil
}

// TooLarge marks a forwarding error as a size rejection, so a retry with fewer headers may succeed.
func TooLarge(err error) error { return fmt.Errorf("%w: %w", consumer.ErrTooLarge, err) }

// assumedDeliveryLimit is how many times a broker is assumed to deliver a message before it drops
// it. The consumer loop parks a message before that happens. A low guess is safe, because parking
// too early loses nothing.
const assumedDeliveryLimit = 5

// DeliveryLimit converts an AMQP adapter's configured delivery limit to a consumer.Delivery.Limit.
// Zero selects assumedDeliveryLimit, and a negative value means no limit.
func DeliveryLimit(setting int) int { return max(cmp.Or(setting, assumedDeliveryLimit), 0) }

// Access records the queues that an adapter has read, in order to classify permission errors.
// Before a queue's first successful read, such an error is a fatal configuration error. After that
// it is retried, so that a brief change of permissions does not stop the worker.
type Access struct{ granted sync.Map }

// Granted records a successful read.
func (a *Access) Granted(queue string) { a.granted.LoadOrStore(queue, true) }

// Denied returns the error to report for a denied read.
func (a *Access) Denied(queue string, err error) error {
	if _, ok := a.granted.Load(queue); ok {
		return err
	}
	return consumer.ConfigError("%w", err)
}

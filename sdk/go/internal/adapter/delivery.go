package adapter

import (
	"cmp"
	"sync"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// OriginalHeaders returns a copy of headers without those that parking or dead-lettering added.
func OriginalHeaders[M ~map[string]V, V any](headers M) M {
	kept := make(M, len(headers))
	for name, value := range headers {
		if !consumer.IsCopyHeader(name) {
			kept[name] = value
		}
	}
	return kept
}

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

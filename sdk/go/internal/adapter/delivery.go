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

// assumedDeliveryLimit is low, because parking a message too early loses nothing.
const assumedDeliveryLimit = 5

// DeliveryLimit converts the setting of an AMQP adapter to a Delivery.Limit.
func DeliveryLimit(setting int) int { return max(cmp.Or(setting, assumedDeliveryLimit), 0) }

// Access records the queues that an adapter has read. A denial before the first successful read is
// a configuration error. A later one is retried, so a brief change of permissions stops no worker.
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

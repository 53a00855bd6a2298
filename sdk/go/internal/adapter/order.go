package adapter

import (
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

const (
	// TakeBackMax limits the messages that a session fetches beyond the loop's limit, to keep their order.
	// It is about twice what one worker can hold.
	TakeBackMax = 8192
	// ReturnedWait is how long a session waits for the next message that RabbitMQ has requeued.
	ReturnedWait = time.Second
	// ConsumerTimeout replaces RabbitMQ's 30 minutes, because a message can wait in place for many retry
	// periods. The loop's own health check notices a stuck worker.
	ConsumerTimeout = 14 * 24 * time.Hour
)

// NeedsOrder reports whether a message must not overtake earlier ones.
func NeedsOrder(sub consumer.Subscription, m *consumer.Message) bool {
	return !sub.Parked && !sub.DeadLetters && (sub.Ordered || m.Header(consumer.HeaderOrderKey) != "")
}

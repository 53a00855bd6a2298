package adapter

import (
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

const (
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

// TakeBackBudget limits the messages that a session fetches beyond the loop's limit, to keep their order.
// It allows twice what one worker can hold: its window, and the messages that wait for a retry.
type TakeBackBudget struct {
	Window          int // Subscription.MaxInFlight
	messages, bytes int
}

// Spend counts a message.
func (b *TakeBackBudget) Spend(m *consumer.Message) {
	if b.messages++; b.messages > 2*b.Window { // only their number limits the messages of a window
		b.bytes += len(m.Body)
	}
}

// Left reports whether the session may fetch another message.
func (b *TakeBackBudget) Left() bool { return b.messages < 2*b.Window+8192 && b.bytes < 128<<20 }

package rabbitmq

import (
	"crypto/rand"
	"sync"
	"sync/atomic"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// window is one AMQP consumer. It is full when its unacknowledged messages reach the prefetch
// limit, and RabbitMQ then sends it no more.
type window struct {
	tag        string
	deliveries <-chan amqp.Delivery
	unacked    atomic.Int64
	// acks is locked by renew to hold back acknowledgements, so that the window stays full.
	acks sync.RWMutex
}

func (s *session) consume() (err error) {
	w := &window{tag: "warifu-" + rand.Text()}
	args := amqp.Table{"x-consumer-timeout": adapter.ConsumerTimeout.Milliseconds()} // RabbitMQ 4.2 ignores it
	if w.deliveries, err = s.channel.Consume(s.queue(), w.tag, false, false, false, false, args); err == nil {
		s.window = w
		s.access.Granted(s.queue())
	}
	return err
}

func (s *session) full() bool { return s.window.unacked.Load() >= int64(s.MaxInFlight) }

// renew replaces a full window with a new AMQP consumer, because RabbitMQ cannot raise an existing
// consumer's prefetch limit. The old consumer's messages can still be acknowledged on the channel.
// The new consumer starts before the old one is canceled, so that an auto-delete queue is not
// deleted. The old one stays full meanwhile and receives nothing, which keeps messages in order.
func (s *session) renew() error {
	old := s.window
	old.acks.Lock()
	defer old.acks.Unlock()
	if s.cancelled || !s.full() {
		return nil
	}
	if err := s.consume(); err != nil {
		return err
	}
	return s.channel.Cancel(old.tag, false)
}

package rabbitmq

import (
	"crypto/rand"
	"errors"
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
	acks     sync.RWMutex
	replaced bool // guarded by acks
}

func (s *session) consume() (err error) {
	w := &window{tag: "warifu-" + rand.Text()}
	args := amqp.Table{"x-consumer-timeout": adapter.ConsumerTimeout.Milliseconds()}
	if w.deliveries, err = s.channel.Consume(s.queue(), w.tag, false, false, false, false, args); err == nil {
		s.window = w
		s.access.Granted(s.queue())
	}
	return err
}

func (s *session) full() bool { return s.window.unacked.Load() >= int64(s.MaxInFlight) }

// renew adds a new AMQP consumer beside a full one, because RabbitMQ cannot raise an existing consumer's
// prefetch limit. The old one receives nothing while it is full, which keeps messages in order. It is
// cancelled only before its next acknowledgement, because RabbitMQ 4.2 forgets the timeout of a cancelled consumer.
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
	old.replaced, s.replaced[old] = true, struct{}{}
	if s.oneConsumer {
		return s.cancelReplaced(old)
	}
	return nil
}

// cancelReplaced needs the calls lock. The consumer's messages can still be acknowledged on the channel.
func (s *session) cancelReplaced(w *window) error {
	if _, subscribed := s.replaced[w]; !subscribed {
		return nil
	}
	delete(s.replaced, w)
	return s.channel.Cancel(w.tag, false)
}

// checkRenewal follows a renewal that has brought no message. If some are ready, the queue has a single
// active consumer, and the old one is in the way.
func (s *session) checkRenewal() error {
	q, err := s.channel.QueueDeclarePassive(s.queue(), true, false, false, false, nil)
	if q.Messages == 0 {
		return err
	}
	s.oneConsumer = true
	for w := range s.replaced {
		err = errors.Join(err, s.cancelReplaced(w))
	}
	return err
}

// ack holds the window's lock, so that no renewal begins between the check and the acknowledgement.
func (s *session) ack(w *window, d *amqp.Delivery) error {
	w.acks.RLock()
	defer w.acks.RUnlock()
	if w.replaced {
		if err := s.call(func() error { return s.cancelReplaced(w) }); err != nil {
			return err
		}
	}
	w.unacked.Add(-1)
	return d.Ack(false)
}

package amqp10

import (
	"context"
	"errors"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

var errTimedOut = errors.New("the broker has taken a message back, perhaps after its consumer timeout")

// consumerOptions adds what RabbitMQ 4.3 needs. After its consumer timeout, it releases a message, and sends
// nothing more until that is settled. Only a new connection gets all messages back in order.
func (s *session) consumerOptions(address string) *amqp.ReceiverOptions {
	options := receiverOptions(s.conn, address)
	if !isRabbitMQ(s.conn) {
		return options
	}
	options.Properties = map[string]any{"rabbitmq:consumer-timeout": uint32(adapter.ConsumerTimeout / time.Millisecond)}
	options.OnDeliveryStateChanged = func(_ *amqp.Message, state amqp.DeliveryState) {
		if _, released := state.(*amqp.StateReleased); released {
			s.timeOut(errTimedOut)
		}
	}
	return options
}

// isRequeued reports whether a quorum queue has returned a message that needs its order.
func (s *session) isRequeued(d *consumer.Delivery) bool {
	annotations := d.Message.Raw.(*amqp.Message).Annotations
	return d.Count > 1 && (annotations[countAnnotation] != nil || annotations[adapter.AcquiredCount] != nil) && adapter.NeedsOrder(s.sub, &d.Message)
}

// fetchRequeued takes all messages that a quorum queue has requeued, even while the loop stops, and
// delivers them in their original order.
func (s *session) fetchRequeued(ctx context.Context, first *consumer.Delivery, deliver func(consumer.Delivery)) error {
	requeued := adapter.Requeued{Window: s.sub.MaxInFlight, Deliver: deliver}
	defer requeued.Flush()
	add := func(d *consumer.Delivery) {
		requeued.Add(d, adapter.Text(d.Message.Raw.(*amqp.Message).Annotations[adapter.AcquiredCount]))
	}
	for add(first); requeued.Left(); {
		if err := s.issueCredit(1); err != nil {
			return err
		}
		wait, cancel := context.WithTimeout(context.WithoutCancel(ctx), adapter.ReturnedWait)
		m, err := s.receiver.Receive(wait, nil)
		if cancel(); errors.Is(err, context.DeadlineExceeded) {
			return nil
		} else if err != nil {
			return explainLinkError(err)
		}
		d := s.delivery(m)
		if add(&d); d.Count < 2 {
			return nil
		}
	}
	return nil
}

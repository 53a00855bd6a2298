// Package rabbitmq connects package consumer and the outbox to RabbitMQ over AMQP 0-9-1.
// It supports quorum and classic queues. Message.Raw is an *amqp091.Delivery.
package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Dial opens a new connection, which the adapter closes. Do not enable the client's
// own recovery: a delivery must be acknowledged on the channel that received it.
type Dial func() (*amqp.Connection, error)

// URL returns a Dial for an amqp:// or amqps:// URL.
func URL(url string) Dial { return func() (*amqp.Connection, error) { return amqp.Dial(url) } }

// Config names the queues. All three must exist.
type Config struct {
	Queue string
	// DeadLetter and Parking default to Queue + ".dead" and Queue + ".parked".
	DeadLetter, Parking string
}

// New returns the adapter for a queue.
func New(dial Dial, cfg Config) consumer.Broker {
	return &broker{dial, adapter.Names{
		Source: cfg.Queue, DeadLetter: cmp.Or(cfg.DeadLetter, cfg.Queue+".dead"), Parking: cmp.Or(cfg.Parking, cfg.Queue+".parked"),
	}}
}

type broker struct {
	dial   Dial
	queues adapter.Names
}

// Inspect reports no window, because AMQP cannot read a queue's TTL or delivery limit.
func (b *broker) Inspect(ctx context.Context) (consumer.Settings, error) {
	if b.dial == nil || b.queues.Source == "" {
		return consumer.Settings{}, consumer.ConfigError("rabbitmq: Dial and Queue are required")
	}
	conn, err := b.dial()
	if err != nil {
		return consumer.Settings{}, fmt.Errorf("connect: %w", err)
	}
	defer disconnect(conn)
	defer context.AfterFunc(ctx, func() { disconnect(conn) })()
	errs := []error{b.queues.Check()}
	for _, queue := range []string{b.queues.Source, b.queues.DeadLetter, b.queues.Parking} {
		ch, err := conn.Channel() // a failed check closes its channel
		if err == nil {
			_, err = ch.QueueDeclarePassive(queue, true, false, false, false, nil)
		}
		if e, ok := errors.AsType[*amqp.Error](err); ok && e.Code == amqp.NotFound {
			err = consumer.ConfigError("queue %q does not exist; declare it as a durable queue", queue)
		}
		errs = append(errs, err)
	}
	return consumer.Settings{}, errors.Join(errs...)
}

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	conn, err := b.dial()
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	defer context.AfterFunc(ctx, func() { disconnect(conn) })()
	s := &session{broker: b, conn: conn, copies: &connection{dial: b.dial}, closing: make(chan struct{}), lost: make(chan struct{})}
	ch, err := conn.Channel()
	if err == nil {
		err = ch.Qos(sub.MaxInFlight, 0, false)
	}
	if err == nil {
		s.deliveries, err = ch.Consume(b.queues.From(sub), consumerTag, false, false, false, false, nil)
	}
	if err != nil {
		disconnect(conn)
		return nil, fmt.Errorf("consume %s: %w", b.queues.From(sub), err)
	}
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	// One goroutine makes both calls, because concurrent calls on a channel can take each other's reply.
	go func() {
		defer close(s.lost)
		select {
		case <-ctx.Done():
			_ = ch.Cancel(consumerTag, false) // so that draining receives nothing new
		case <-s.closing:
		case <-closed:
		}
		select {
		case <-s.closing:
			_ = ch.Close() // waits for the broker to process the acknowledgements
		case <-closed:
		}
	}()
	return s, nil
}

const consumerTag = "warifu"

type session struct {
	*broker
	conn       *amqp.Connection
	deliveries <-chan amqp.Delivery
	closing    chan struct{}
	lost       chan struct{}
	// copies is separate, because a resource alarm blocks every connection that publishes.
	copies *connection
}

func (s *session) Fetch(ctx context.Context, _ int, deliver func(consumer.Delivery)) error {
	select {
	case d, ok := <-s.deliveries:
		if !ok {
			return errors.New("the broker closed the subscription")
		}
		deliver(consumer.Delivery{
			Message: consumer.Message{Topic: d.RoutingKey, ID: d.MessageId, Headers: adapter.TextHeaders(d.Headers), Body: d.Body, Raw: &d},
			Receipt: receipt{s, &d}, Revoked: s.lost,
		})
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close requeues every unacknowledged message.
func (s *session) Close(ctx context.Context) error {
	s.copies.close()
	close(s.closing)
	select {
	case <-s.lost:
	case <-ctx.Done():
	}
	disconnect(s.conn)
	<-s.lost
	return ctx.Err()
}

// disconnect also unblocks the client's calls, which take no context.
func disconnect(conn *amqp.Connection) { _ = conn.CloseDeadline(time.Now().Add(2 * time.Second)) }

type receipt struct {
	session  *session
	delivery *amqp.Delivery
}

func (receipt) KeepAlive(context.Context) error { return nil }

func (receipt) Release(context.Context) error { return nil } // Close requeues, in order

func (r receipt) Ack(context.Context, *warifu.Stored) error { return r.delivery.Ack(false) }

func (r receipt) Forward(ctx context.Context, to consumer.Destination, extra map[string]string) error {
	d := r.delivery
	headers := amqp.Table{}
	maps.Copy(headers, d.Headers)
	// CC would route the copy to more queues. The count belongs to the source queue.
	delete(headers, "CC")
	delete(headers, "x-delivery-count")
	for name, value := range extra {
		headers[name] = value
	}
	// No Expiration, so the copy stays. No UserId, which must match the publishing user.
	return r.session.copies.publish(ctx, "", []outgoing{{r.session.queues.To(to), amqp.Publishing{
		Headers: headers, ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, DeliveryMode: amqp.Persistent,
		Priority: d.Priority, CorrelationId: d.CorrelationId, ReplyTo: d.ReplyTo, MessageId: d.MessageId,
		Timestamp: d.Timestamp, Type: d.Type, AppId: d.AppId, Body: d.Body,
	}}})[0]
}

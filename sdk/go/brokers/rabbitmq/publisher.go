package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// ErrUnroutable means that no queue is bound to a message's routing key.
var ErrUnroutable = errors.New("rabbitmq: no queue received the message")

// Publisher is an [outbox.Publisher]. It publishes persistent, mandatory messages and
// waits for their confirmation. The topic is the routing key, and the event ID is the
// message-id.
type Publisher struct {
	conn     connection
	exchange string
}

// NewPublisher returns a publisher to an exchange; "" is the default exchange. It
// connects on first use and after a failure.
func NewPublisher(dial Dial, exchange string) *Publisher {
	return &Publisher{conn: connection{dial: dial}, exchange: exchange}
}

// Publish implements [outbox.Publisher].
func (p *Publisher) Publish(ctx context.Context, messages []outbox.Message) []error {
	if _, err := p.conn.get(); err != nil { // one dial for all topics
		return slices.Repeat([]error{adapter.Unavailable(err)}, len(messages))
	}
	// Each topic gets its own channel. RabbitMQ closes a channel that publishes to a forbidden
	// routing key, which on a shared channel would lose the other topics' confirmations.
	return adapter.PublishByTopic(messages, func(batch []outbox.Message) []error { return p.publish(ctx, batch) })
}

func (p *Publisher) publish(ctx context.Context, messages []outbox.Message) []error {
	batch := make([]outgoing, len(messages))
	for i := range messages {
		m, headers := &messages[i], amqp.Table{}
		for name, value := range adapter.Headers(m, false) {
			headers[name] = value
		}
		batch[i] = outgoing{m.Topic, amqp.Publishing{
			MessageId: m.ID, Headers: headers, ContentType: m.ContentType, Timestamp: m.Time, DeliveryMode: amqp.Persistent, Body: m.Body,
		}}
	}
	// One invalid message fails the whole batch, so resend the failed messages individually.
	errs := p.conn.publish(ctx, p.exchange, batch)
	for i, err := range errs {
		if errors.Is(err, outbox.ErrPoison) && len(batch) > 1 {
			errs[i] = p.conn.publish(ctx, p.exchange, batch[i:i+1])[0]
		}
	}
	return errs
}

// Close closes the connection.
func (p *Publisher) Close() { p.conn.close() }

type outgoing struct {
	key string
	amqp.Publishing
}

// connection is a publishing connection that is opened on demand.
type connection struct {
	dial Dial
	mu   struct {
		sync.Mutex
		conn   *amqp.Connection
		closed bool
	}
}

func (c *connection) get() (*amqp.Connection, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return nil, amqp.ErrClosed
	}
	if c.mu.conn == nil || c.mu.conn.IsClosed() {
		conn, err := c.dial()
		if err != nil {
			return nil, err
		}
		c.mu.conn = conn
	}
	return c.mu.conn, nil
}

func (c *connection) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed = true; c.mu.conn != nil {
		disconnect(c.mu.conn)
	}
}

// shortStringMax is AMQP's limit for a message ID or a header name, in bytes.
const shortStringMax = 255

// checkHeaders rejects a message whose headers exceed AMQP's limits. Sending it would close the
// connection, which would look like an outage.
func checkHeaders(conn *amqp.Connection, p *amqp.Publishing) error {
	for name := range p.Headers {
		if len(name) > shortStringMax {
			return fmt.Errorf("a header name has %d bytes, and the limit is %d", len(name), shortStringMax)
		}
	}
	return checkFrame(conn, p)
}

// publish returns one error for each message. Each call has a separate channel, so every
// basic.return (an unroutable message) belongs to this batch.
func (c *connection) publish(ctx context.Context, exchange string, batch []outgoing) []error {
	fail := func(err error) []error { return slices.Repeat([]error{adapter.Unavailable(err)}, len(batch)) }
	conn, err := c.get()
	if err != nil {
		return fail(err)
	}
	defer context.AfterFunc(ctx, func() { disconnect(conn) })()
	ch, err := conn.Channel()
	if err != nil {
		return fail(err)
	}
	defer ch.Close() //nolint:errcheck // every outcome is known by then
	returns := ch.NotifyReturn(make(chan amqp.Return, len(batch)))
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	if err := ch.Confirm(false); err != nil {
		return fail(err)
	}

	errs := make([]error, len(batch))
	confirms := make([]*amqp.DeferredConfirmation, len(batch))
	for i := range batch {
		if len(batch[i].MessageId) > shortStringMax {
			batch[i].MessageId = "" // a header still carries the full event ID
		}
		if err := checkHeaders(conn, &batch[i].Publishing); err != nil {
			errs[i] = adapter.Poison(err)
			continue
		}
		confirms[i], errs[i] = ch.PublishWithDeferredConfirm(exchange, batch[i].key, true, false, batch[i].Publishing)
	}
	for i, confirm := range confirms {
		if errs[i] == nil && !confirm.Wait() {
			errs[i] = errors.New("the broker did not confirm the message")
		}
	}
	var cause *amqp.Error
	if ch.IsClosed() {
		cause = <-closed
	}
	// A basic.return arrives before the confirmation but has no delivery tag, so match it by
	// routing key.
	unroutable := map[string]bool{}
	for range len(returns) {
		unroutable[(<-returns).RoutingKey] = true
	}
	for i, err := range errs {
		switch {
		case unroutable[batch[i].key]:
			errs[i] = fmt.Errorf("%w: routing key %q", ErrUnroutable, batch[i].key)
		case err == nil, errors.Is(err, outbox.ErrPoison):
		case cause == nil:
			errs[i] = adapter.Unavailable(err)
		case cause.Code == amqp.PreconditionFailed: // for example, the message is too large
			errs[i] = adapter.Poison(cause)
		case cause.Code == amqp.AccessRefused:
			errs[i] = adapter.Forbidden(cause)
		default:
			errs[i] = adapter.Unavailable(cause)
		}
	}
	return errs
}

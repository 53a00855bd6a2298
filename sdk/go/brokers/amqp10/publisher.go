package amqp10

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// ErrUnroutable means that no queue received a message.
var ErrUnroutable = errors.New("amqp10: no queue received the message")

// Publisher is an [outbox.Publisher]. It sends durable messages and waits until the
// broker accepts them. The topic is the target address, and the event ID is the message-id.
type Publisher struct{ conn connection }

// NewPublisher returns a publisher that connects on first use and after a failure.
func NewPublisher(dial Dial) *Publisher { return &Publisher{connection{dial: dial}} }

// Publish implements [outbox.Publisher].
func (p *Publisher) Publish(ctx context.Context, messages []outbox.Message) []error {
	if _, err := p.conn.get(ctx); err != nil { // one dial for all topics
		return slices.Repeat([]error{adapter.Unavailable(err)}, len(messages))
	}
	return adapter.PublishByTopic(messages, func(messages []outbox.Message) []error {
		if messages[0].Topic == "" {
			return slices.Repeat([]error{adapter.Poison(errors.New("the event has no topic"))}, len(messages))
		}
		batch := make([]*amqp.Message, len(messages))
		for i := range messages {
			batch[i] = convert(&messages[i])
		}
		return p.conn.send(ctx, messages[0].Topic, batch)
	})
}

// Close closes the connection.
func (p *Publisher) Close() { p.conn.close() }

func convert(m *outbox.Message) *amqp.Message {
	message := amqp.NewMessage(m.Body)
	message.Header = &amqp.MessageHeader{Durable: true}
	message.Properties = &amqp.MessageProperties{MessageID: m.ID}
	if m.ContentType != "" {
		message.Properties.ContentType = &m.ContentType
	}
	if !m.Time.IsZero() {
		message.Properties.CreationTime = &m.Time
	}
	message.ApplicationProperties = map[string]any{}
	for name, value := range adapter.Headers(m, false) {
		message.ApplicationProperties[name] = value
	}
	return message
}

// connection is a sending connection that is opened on demand.
type connection struct {
	dial Dial
	// queuesOnly means that no address is an Artemis topic.
	queuesOnly bool
	// managementDenied is when Artemis last denied a management request.
	managementDenied atomic.Pointer[time.Time]
	mu               struct {
		sync.Mutex
		conn   *amqp.Conn
		closed bool
	}
}

func (c *connection) get(ctx context.Context) (*amqp.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return nil, errors.New("the connection is closed")
	}
	if c.mu.conn != nil {
		select {
		case <-c.mu.conn.Done():
		default:
			return c.mu.conn, nil
		}
	}
	conn, err := c.dial(ctx)
	if err == nil {
		c.mu.conn = conn
	}
	return conn, err
}

func (c *connection) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed = true; c.mu.conn != nil {
		_ = c.mu.conn.Close() // each send reports its own failure
	}
}

// send returns one error for each message. Each call has a separate session, so a
// failed link affects no other call.
func (c *connection) send(ctx context.Context, address string, batch []*amqp.Message) []error {
	fail := func(err error) []error { return slices.Repeat([]error{classify(err)}, len(batch)) }
	conn, err := c.get(ctx)
	if err != nil {
		return fail(err)
	}
	capabilities := queueCapabilities(conn, address)
	if !c.queuesOnly {
		if capabilities, err = c.eventCapabilities(ctx, conn, address); err != nil {
			return fail(err)
		}
	}
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return fail(err)
	}
	defer session.Close(ctx) //nolint:errcheck // every outcome is known by then
	sender, err := session.NewSender(ctx, address, &amqp.SenderOptions{TargetCapabilities: capabilities})
	if err != nil {
		return fail(err)
	}
	errs := make([]error, len(batch))
	receipts := make([]amqp.SendReceipt, len(batch))
	for i, m := range batch {
		receipts[i], errs[i] = sender.SendWithReceipt(ctx, m, nil)
	}
	for i := range batch {
		if errs[i] == nil {
			errs[i] = outcome(receipts[i].Wait(ctx))
		}
		errs[i] = classify(errs[i])
	}
	return errs
}

// outcome returns nil only if the broker accepted the message. The library's Sender.Send would also
// report success for the "released" state, in which no queue received the message.
func outcome(state amqp.DeliveryState, err error) error {
	switch state := state.(type) {
	case *amqp.StateAccepted:
		return err
	case *amqp.StateReleased:
		return ErrUnroutable
	case *amqp.StateRejected:
		if state.Error != nil {
			return fmt.Errorf("the broker rejected the message: %w", state.Error)
		}
	}
	return errors.Join(err, fmt.Errorf("the broker did not accept the message: %+v", state))
}

func classify(err error) error {
	if err == nil || errors.Is(err, ErrUnroutable) {
		return err
	}
	switch condition(err) {
	case amqp.ErrCondMessageSizeExceeded:
		return adapter.Poison(err)
	case amqp.ErrCondNotFound, amqp.ErrCondInvalidField:
		return adapter.NoTopic(fmt.Errorf("%w: %w", ErrUnroutable, err))
	case amqp.ErrCondUnauthorizedAccess:
		return adapter.Forbidden(err)
	default:
		return adapter.Unavailable(err)
	}
}

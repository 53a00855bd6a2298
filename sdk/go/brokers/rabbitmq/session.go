package rabbitmq

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// callTimeout bounds each synchronous AMQP call on a session's channel.
const callTimeout = 15 * time.Second

// idleCheckInterval is how often a session that receives nothing checks that its queue has consumers.
const idleCheckInterval = 5 * time.Second

type session struct {
	*broker
	consumer.Subscription
	conn    *amqp.Connection
	channel *amqp.Channel
	closing chan struct{}
	lost    chan struct{}
	// copies is the connection that publishes parked and dead-lettered messages. When RabbitMQ is
	// low on memory or disk, it blocks publishing connections, which on conn would also block acks.
	copies *connection
	// unread counts the dead letters that existed at Connect and are not yet fetched.
	unread int
	// orphaned is set if the queue had no consumers at the last check.
	orphaned bool
	idle     *time.Timer

	// calls serializes synchronous calls on the channel, so that their replies cannot be mixed up.
	calls  sync.Mutex
	window *window // only Fetch replaces it, with the calls lock held
}

// window is one AMQP consumer. It is full when its unacknowledged messages reach the prefetch
// limit, and RabbitMQ then sends it no more.
type window struct {
	tag        string
	deliveries <-chan amqp.Delivery
	unacked    atomic.Int64
	// acks is locked by renew to hold back acknowledgements, so that the window stays full.
	acks sync.RWMutex
}

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	conn, err := b.dial()
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	defer context.AfterFunc(ctx, func() { disconnect(conn) })()
	acceptLargeFrames(conn)
	s := &session{
		broker: b, Subscription: sub, conn: conn, copies: &connection{dial: b.dial},
		closing: make(chan struct{}), lost: make(chan struct{}), window: &window{},
	}
	if err := s.open(); err != nil {
		disconnect(conn)
		return nil, s.readError(err)
	}
	go s.watch(ctx, s.channel.NotifyClose(make(chan *amqp.Error, 1)))
	return s, nil
}

func (s *session) queue() string { return s.queues.From(s.Subscription) }

func (s *session) open() (err error) {
	if s.channel, err = s.conn.Channel(); err != nil {
		return err
	}
	if s.DeadLetters {
		q, err := s.channel.QueueDeclarePassive(s.queue(), true, false, false, false, nil)
		s.unread = q.Messages
		return err
	}
	if err := s.channel.Qos(s.MaxInFlight, 0, false); err != nil {
		return err
	}
	return s.consume()
}

func (s *session) consume() (err error) {
	w := &window{tag: "warifu-" + rand.Text()}
	if w.deliveries, err = s.channel.Consume(s.queue(), w.tag, false, false, false, false, nil); err == nil {
		s.window = w
		s.access.Granted(s.queue())
	}
	return err
}

func (s *session) readError(err error) error {
	if isDenied(err) {
		return s.access.Denied(s.queue(), fmt.Errorf("the user needs the read permission on queue %q: %w", s.queue(), err))
	}
	return fmt.Errorf("consume %s: %w", s.queue(), err)
}

func (s *session) watch(ctx context.Context, closed <-chan *amqp.Error) {
	defer close(s.lost)
	select {
	case <-ctx.Done():
		if !s.DeadLetters {
			_ = s.call(func() error { return s.channel.Cancel(s.window.tag, false) }) // receive no new messages during shutdown
		}
	case <-s.closing:
	case <-closed:
	}
	select {
	case <-s.closing:
		_ = s.call(s.channel.Close) // waits for the broker to process the acknowledgements
	case <-closed:
	}
}

func (s *session) call(fn func() error) error {
	s.calls.Lock()
	defer s.calls.Unlock()
	defer time.AfterFunc(callTimeout, func() { disconnect(s.conn) }).Stop()
	return fn()
}

func (s *session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	if s.DeadLetters {
		return s.fetchDeadLetter(deliver)
	}
	if s.full() {
		if err := s.call(func() error { return s.renew(ctx) }); err != nil {
			return s.readError(err)
		}
	}
	var d amqp.Delivery
	var open bool
	if s.idle == nil {
		s.idle = time.NewTimer(idleCheckInterval)
	}
	s.idle.Reset(idleCheckInterval)
	select {
	case d, open = <-s.window.deliveries:
		s.orphaned = false
	case <-s.idle.C:
		return s.call(s.checkSubscribed)
	case <-ctx.Done():
		return ctx.Err()
	}
	for open {
		deliver(s.delivery(new(d)))
		if limit--; limit == 0 {
			return nil
		}
		select {
		case d, open = <-s.window.deliveries:
		default:
			return nil
		}
	}
	return errors.New("the broker closed the subscription")
}

// checkSubscribed fails if the queue has no consumers. RabbitMQ drops one without telling it when
// it forces the deletion of a queue that seems to be down. One reading is not enough, because a quorum queue
// reports none during an election.
func (s *session) checkSubscribed() error {
	q, err := s.channel.QueueDeclarePassive(s.queue(), true, false, false, false, nil)
	if err != nil {
		return s.readError(err)
	}
	if q.Consumers == 0 && s.orphaned {
		return errors.New("the broker has dropped the subscription")
	}
	s.orphaned = q.Consumers == 0
	return nil
}

func (s *session) full() bool { return s.window.unacked.Load() >= int64(s.MaxInFlight) }

// renew replaces a full window with a new AMQP consumer, because RabbitMQ cannot raise an existing
// consumer's prefetch limit. The old consumer's messages can still be acknowledged on the channel.
// The new consumer starts before the old one is canceled, so that an auto-delete queue is not
// deleted. The old one stays full meanwhile and receives nothing, which keeps messages in order.
func (s *session) renew(ctx context.Context) error {
	old := s.window
	old.acks.Lock()
	defer old.acks.Unlock()
	if ctx.Err() != nil || !s.full() {
		return ctx.Err()
	}
	if err := s.consume(); err != nil {
		return err
	}
	return s.channel.Cancel(old.tag, false)
}

// fetchDeadLetter fetches one message for a dead-letter replay. It does not prefetch, because that
// would raise the delivery count of messages that the replay never handles.
func (s *session) fetchDeadLetter(deliver func(consumer.Delivery)) error {
	if s.unread == 0 {
		return io.EOF
	}
	var d amqp.Delivery
	var found bool
	if err := s.call(func() (err error) { d, found, err = s.channel.Get(s.queue(), false); return err }); err != nil {
		return s.readError(err)
	}
	if !found {
		s.unread = 0
		return io.EOF
	}
	s.unread--
	deliver(s.delivery(&d))
	return nil
}

func (s *session) delivery(raw *amqp.Delivery) consumer.Delivery {
	s.window.unacked.Add(1)
	d := consumer.Delivery{
		Message: consumer.Message{Topic: raw.RoutingKey, ID: raw.MessageId, Headers: adapter.TextHeaders(raw.Headers), Body: raw.Body, Raw: raw},
		Receipt: receipt{s, s.window, raw}, Revoked: s.lost, Count: 1, Position: raw.MessageId,
	}
	if raw.Redelivered { // on a first delivery, the count header may be left over from another queue
		d.Count = 2
		if earlier, err := strconv.Atoi(d.Message.Headers[countHeader]); err == nil {
			d.Count, d.Limit = max(earlier+1, 2), s.limit
		}
	}
	return d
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

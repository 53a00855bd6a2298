package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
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

// prefetchWait is how long a session that closes without a message waits for its first.
const prefetchWait = 100 * time.Millisecond

type session struct {
	*broker
	consumer.Subscription
	conn    *amqp.Connection
	channel *amqp.Channel
	closing chan struct{}
	lost    chan struct{}
	closed  <-chan *amqp.Error // why the broker has closed the channel
	// copies is the connection that publishes parked and dead-lettered messages. When RabbitMQ is
	// low on memory or disk, it blocks publishing connections, which on conn would also block acks.
	copies *connection
	// unread counts the dead letters that existed at Connect and are not yet fetched.
	unread int
	// orphaned is set if the queue had no consumers at the last check.
	orphaned bool
	idle     *time.Timer
	// fetched is set by the first message, and ordered by the first that needs its order.
	fetched, ordered atomic.Bool

	// calls serializes synchronous calls on the channel, so that their replies cannot be mixed up.
	calls     sync.Mutex
	window    *window // only Fetch replaces it, with the calls lock held
	cancelled bool    // the loop stops, and wants no more messages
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
		closing: make(chan struct{}), lost: make(chan struct{}), window: &window{}, idle: time.NewTimer(idleCheckInterval),
	}
	if err := s.open(); err != nil {
		disconnect(conn)
		return nil, s.readError(err)
	}
	s.closed = s.channel.NotifyClose(make(chan *amqp.Error, 1))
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
	return s.consume(newWindow())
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
		// A quorum queue requeues what it sends during a cancellation, ahead of the earlier messages that the worker holds.
		if s.Parked || s.fetched.Load() && !s.ordered.Load() {
			_ = s.call(func() error { s.cancelled = true; return s.channel.Cancel(s.window.tag, false) })
		}
	case <-s.closing:
	case <-closed: //nolint:errcheck // any close ends the session
	}
	select {
	case <-s.closing:
		_ = s.call(s.channel.Close) // waits for the broker to process the acknowledgements
	case <-closed: //nolint:errcheck // any close ends the session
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
	d, ok, err := s.receive(ctx, idleCheckInterval)
	if err == nil && !ok {
		return s.call(s.checkSubscribed)
	}
	for ok {
		delivery, requeued := s.accept(new(d))
		if requeued {
			return s.fetchRequeued(&delivery, deliver)
		}
		deliver(delivery)
		if limit--; limit == 0 {
			return nil
		}
		d, ok = s.window.poll()
	}
	return err
}

// receive waits for a message, and first makes room for it.
func (s *session) receive(ctx context.Context, wait time.Duration) (d amqp.Delivery, ok bool, _ error) {
	if s.full() {
		if err := s.call(s.renew); err != nil {
			return d, false, s.readError(err)
		}
	}
	if len(s.window.early) > 0 {
		d, ok = s.window.poll()
		return d, ok, nil
	}
	s.idle.Reset(wait)
	select {
	case d, ok = <-s.window.deliveries:
		if s.orphaned = false; !ok {
			return d, false, s.closedError()
		}
		return d, true, nil
	case <-s.idle.C:
		return d, false, nil
	case <-ctx.Done():
		return d, false, ctx.Err()
	}
}

// closedError names the cause if that is the consumer timeout, which uses a delivery of each held message.
func (s *session) closedError() error {
	select {
	case cause := <-s.closed:
		if cause != nil && strings.Contains(cause.Reason, "timed out") {
			return fmt.Errorf("%w; raise the queue's consumer-timeout with a policy", cause)
		}
	default:
	}
	return errors.New("the broker closed the subscription")
}

// accept also reports whether the session keeps an order, and a quorum queue has requeued the message.
func (s *session) accept(raw *amqp.Delivery) (d consumer.Delivery, requeued bool) {
	d = s.delivery(raw)
	if adapter.NeedsOrder(s.Subscription, &d.Message) {
		s.ordered.Store(true)
	}
	s.fetched.Store(true)
	return d, isRequeued(raw) && s.ordered.Load()
}

// fetchRequeued takes all messages that a quorum queue has requeued, even while the loop stops, and
// delivers them in their original order.
func (s *session) fetchRequeued(first *consumer.Delivery, deliver func(consumer.Delivery)) error {
	requeued := adapter.Requeued{Window: s.MaxInFlight, Deliver: deliver}
	defer requeued.Flush()
	add := func(d *consumer.Delivery) bool {
		requeued.Add(d, d.Message.Headers[adapter.AcquiredCount])
		return requeued.Left()
	}
	add(first)
	return s.receiveRequeued(adapter.ReturnedWait, add)
}

// receiveRequeued passes take the requeued messages and the one after them, until it returns false.
func (s *session) receiveRequeued(wait time.Duration, take func(*consumer.Delivery) bool) error {
	for ; ; wait = adapter.ReturnedWait {
		raw, ok, err := s.receive(context.Background(), wait)
		if !ok {
			return err
		}
		if d, requeued := s.accept(&raw); !take(&d) || !requeued {
			return nil
		}
	}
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
	if !s.Parked && !s.DeadLetters && !s.fetched.Load() { // the loop has stopped at once, but the consumer has a prefetch
		budget := adapter.TakeBackBudget{Window: s.MaxInFlight}
		_ = s.receiveRequeued(prefetchWait, func(d *consumer.Delivery) bool { // closing requeues them in any case
			budget.Spend(&d.Message)
			return budget.Left() && !adapter.NearLimit(d) // only the loop can park those that follow
		})
	}
	close(s.closing)
	select {
	case <-s.lost:
	case <-ctx.Done():
	}
	disconnect(s.conn)
	<-s.lost
	return ctx.Err()
}

package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// The active worker owns the exclusive queue QUEUE.active, which RabbitMQ deletes with its connection.
// A single active consumer would not do: only a new queue can have one, and it passes to another worker
// whenever a session replaces its consumer.

const standbyPoll = 250 * time.Millisecond

// elect returns once this worker owns the lock, and the source has no consumer.
func (b *broker) elect(ctx context.Context) (consumer.Term, error) {
	conn, err := b.dial()
	if err != nil {
		return consumer.Term{}, fmt.Errorf("connect: %w", err)
	}
	lost := make(chan struct{})
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	go func() {
		defer close(lost)
		<-closed //nolint:errcheck // any close ends the term
	}()
	term := consumer.Term{Lost: lost, End: func() { disconnect(conn); <-lost }}
	defer context.AfterFunc(ctx, func() { disconnect(conn) })()
	if err := b.standBy(ctx, conn); err != nil {
		term.End()
		return consumer.Term{}, err
	}
	return term, nil
}

// standBy tries the lock again only while the source has no consumer, because RabbitMQ logs each refusal.
func (b *broker) standBy(ctx context.Context, conn *amqp.Connection) error {
	watching, err := conn.Channel()
	for locked := false; err == nil && !locked; {
		if locked, err = b.tryLock(conn); err == nil && !locked {
			err = backoff.Sleep(ctx, standbyPoll)
		}
		if err == nil {
			err = b.awaitNoConsumer(ctx, watching)
		}
	}
	return err
}

func (b *broker) tryLock(conn *amqp.Connection) (locked bool, _ error) {
	name := b.queues.Source + ".active"
	ch, err := conn.Channel() // a refusal closes it
	if err == nil {
		_, err = ch.QueueDeclare(name, false, false, true, false, amqp.Table{"x-queue-type": "classic"})
	}
	switch e, _ := errors.AsType[*amqp.Error](err); {
	case e != nil && e.Code == amqp.ResourceLocked:
		return false, nil
	case isDenied(err):
		return false, consumer.ConfigError("SingleActive needs the configure permission on queue %q: %w", name, err)
	}
	return err == nil, err
}

// awaitNoConsumer returns once RabbitMQ has requeued the messages of every other connection.
func (b *broker) awaitNoConsumer(ctx context.Context, ch *amqp.Channel) error {
	for {
		q, err := ch.QueueDeclarePassive(b.queues.Source, true, false, false, false, nil)
		if err != nil || q.Consumers == 0 {
			return err
		}
		if err := backoff.Sleep(ctx, standbyPoll); err != nil {
			return err
		}
	}
}

package consumer_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// editingBroker changes each delivery.
type editingBroker struct {
	consumer.Broker
	consumer.Session
	edit func(*consumer.Delivery)
}

func (b editingBroker) Connect(ctx context.Context, sub consumer.Subscription) (_ consumer.Session, err error) {
	b.Session, err = b.Broker.Connect(ctx, sub)
	return b, err
}

func (b editingBroker) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	return b.Session.Fetch(ctx, limit, func(d consumer.Delivery) {
		b.edit(&d)
		deliver(d)
	})
}

type scriptedReceipt struct {
	consumer.Receipt
	ack, ackRevoked func(context.Context) error
}

func (r scriptedReceipt) Ack(ctx context.Context, _ *warifu.Stored) error { return r.ack(ctx) }

func (r scriptedReceipt) AckRevoked(ctx context.Context, _ *warifu.Stored) error {
	return r.ackRevoked(ctx)
}

func TestEveryAcknowledgementHasItsFullTimeout(t *testing.T) {
	run(t, func(r *rig) {
		var acks atomic.Int32
		r.cfg.Broker = editingBroker{Broker: r.broker, edit: func(d *consumer.Delivery) {
			d.Receipt = scriptedReceipt{Receipt: d.Receipt, ack: func(ctx context.Context) error {
				if at, _ := ctx.Deadline(); ctx.Err() == nil && time.Until(at).Round(time.Second) == 15*time.Second {
					acks.Add(1)
				}
				return nil
			}}
		}}
		r.start()
		for _, id := range []string{"a", "b", "c"} {
			r.broker.source <- consumer.Message{ID: id}
			elapse(10 * time.Second)
		}
		if acks.Load() != 3 {
			r.Errorf("%d acknowledgements had their timeout", acks.Load())
		}
	})
}

func TestRevocationDuringAnAcknowledgementIsRetried(t *testing.T) {
	run(t, func(r *rig) {
		var calls atomic.Int32
		revoked, errDown := make(chan struct{}), errors.New("the broker is down")
		r.cfg.Broker = editingBroker{Broker: r.broker, edit: func(d *consumer.Delivery) {
			d.Revoked, d.Receipt = revoked, scriptedReceipt{
				Receipt: d.Receipt,
				ack:     func(context.Context) error { close(revoked); return errDown },
				ackRevoked: func(context.Context) error {
					if calls.Add(1) < 3 {
						return errDown
					}
					return nil
				},
			}
		}}
		r.start()
		r.broker.source <- consumer.Message{ID: "a"}
		if elapse(time.Minute); calls.Load() != 3 {
			r.Errorf("%d calls of AckRevoked", calls.Load())
		}
	})
}

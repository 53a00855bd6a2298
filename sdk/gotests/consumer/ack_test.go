package consumer_test

import (
	"context"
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

// scriptedReceipt replaces the calls that acknowledge a delivery.
type scriptedReceipt struct {
	consumer.Receipt
	ack        func(context.Context) error
	ackRevoked func(*warifu.Stored)
}

func (r scriptedReceipt) Ack(ctx context.Context, _ *warifu.Stored) error { return r.ack(ctx) }

func (r scriptedReceipt) AckRevoked(_ context.Context, result *warifu.Stored) { r.ackRevoked(result) }

// The messages are 10s apart, so a deadline left over from an earlier acknowledgement would be shorter.
func TestEveryAcknowledgementHasItsFullTimeout(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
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
			r.Errorf("%d acknowledgements had a full timeout of 15s, want 3", acks.Load())
		}
	})
}

// The broker takes the message back while its handler runs. The adapter still gets the result,
// even if an outage keeps it from being stored.
func TestRevokedMessageReportsItsResult(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]bool{"recorded": false, "unrecorded": true} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var got atomic.Value
				revoked := make(chan struct{})
				r.cfg.Broker = editingBroker{Broker: r.broker, edit: func(d *consumer.Delivery) {
					d.Revoked, d.Receipt = revoked, scriptedReceipt{Receipt: d.Receipt, ackRevoked: func(s *warifu.Stored) { got.Store(string(s.Body)) }}
				}}
				r.cfg.Handler = consumer.Service(r.client, func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
					if outage {
						r.server.Unavailable(0)
					}
					close(revoked)
					return warifu.Completion{Body: []byte("output")}, nil
				})
				r.start()
				r.broker.source <- consumer.Message{ID: "a"}
				if elapse(5 * time.Minute); got.Load() != "output" {
					r.Errorf("AckRevoked got %v, want the handler's output", got.Load())
				}
			})
		})
	}
}

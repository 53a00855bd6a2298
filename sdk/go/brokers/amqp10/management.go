package amqp10

import (
	"context"
	"fmt"
	"sync"
	"uuid"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// management sends requests to a broker's management address. It is safe for concurrent use.
type management struct {
	session  *amqp.Session
	requests *amqp.Sender
	replies  *amqp.Receiver
	replyTo  string
	// waiting maps the ID of a request to the channel for its reply.
	waiting sync.Map
	reading chan struct{} // a lock, held by the caller that reads replies for all
}

// openManagement attaches the links in a new session. If replyAddress is empty, the broker creates a
// temporary queue for the replies.
func openManagement(ctx context.Context, conn *amqp.Conn, address, replyAddress string) (_ *management, err error) {
	m := &management{replyTo: uuid.New().String(), reading: make(chan struct{}, 1)}
	if m.session, err = conn.NewSession(ctx, nil); err != nil {
		return nil, err
	}
	if m.requests, err = m.session.NewSender(ctx, address, nil); err == nil {
		m.replies, err = m.session.NewReceiver(ctx, replyAddress, &amqp.ReceiverOptions{
			DynamicAddress: replyAddress == "", TargetAddress: m.replyTo, Credit: repliesInFlight,
		})
	}
	if err != nil {
		m.close(ctx)
		return nil, fmt.Errorf("attach to %s: %w", address, err)
	}
	if replyAddress == "" {
		m.replyTo = m.replies.Address()
	}
	return m, nil
}

const repliesInFlight = 256

func (m *management) call(ctx context.Context, headers map[string]any, body any) (*amqp.Message, error) {
	id, reply := uuid.New().String(), make(chan *amqp.Message, 1)
	m.waiting.Store(id, reply)
	defer m.waiting.Delete(id)
	request := &amqp.Message{Properties: &amqp.MessageProperties{MessageID: id, ReplyTo: &m.replyTo}, ApplicationProperties: headers, Value: body}
	for err := m.requests.Send(ctx, request, nil); ; {
		if err != nil {
			return nil, err
		}
		select {
		case message := <-reply:
			return message, nil
		case m.reading <- struct{}{}:
			if len(reply) == 0 {
				err = m.readReply(ctx)
			}
			<-m.reading
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
}

// readReply passes one reply to its caller, unless that has given up.
func (m *management) readReply(ctx context.Context) error {
	message, err := m.replies.Receive(ctx, nil)
	if err != nil {
		return err
	}
	if message.Properties != nil {
		waiter, _ := m.waiting.LoadAndDelete(adapter.Text(message.Properties.CorrelationID))
		if reply, ok := waiter.(chan *amqp.Message); ok {
			reply <- message
		}
	}
	return m.replies.AcceptMessage(ctx, message)
}

func (m *management) close(ctx context.Context) {
	_ = m.session.Close(ctx) // each call reports its own failure
}

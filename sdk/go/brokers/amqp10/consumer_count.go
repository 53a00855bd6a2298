package amqp10

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/internal/backoff"
)

// RabbitMQ reports a queue's consumers on its management address. A worker that takes over can therefore wait
// for exactly as long as its predecessor's connection holds messages.

const (
	rabbitManagement  = "/management"
	consumerCountPoll = 250 * time.Millisecond
)

func isRabbitMQ(conn *amqp.Conn) bool { return conn.Properties()["product"] == "RabbitMQ" }

func countsConsumers(conn *amqp.Conn, address string) bool {
	return isRabbitMQ(conn) && strings.HasPrefix(address, "/queues/")
}

// awaitNoConsumer returns once RabbitMQ has requeued the messages of every other connection.
func awaitNoConsumer(ctx context.Context, conn *amqp.Conn, address string) error {
	requests, replies, err := openLinkPair(ctx, conn)
	if err != nil {
		return fmt.Errorf("attach to %s: %w", rabbitManagement, err)
	}
	request := &amqp.Message{Properties: &amqp.MessageProperties{MessageID: "count", ReplyTo: new("$me"), To: &address, Subject: new("GET")}, Value: amqp.Null{}}
	for {
		if err := requests.Send(ctx, request, nil); err != nil {
			return err
		}
		reply, err := replies.Receive(ctx, nil)
		if err != nil {
			return err
		}
		queue, _ := reply.Value.(map[string]any)
		count, known := queue["consumer_count"].(uint32)
		if !known {
			return fmt.Errorf("count the consumers: %v", reply.Value)
		}
		if count == 0 {
			return nil
		}
		if err := backoff.Sleep(ctx, consumerCountPoll); err != nil {
			return err
		}
	}
}

// openLinkPair attaches the two links of one name that the management address needs. They end with the connection.
func openLinkPair(ctx context.Context, conn *amqp.Conn) (*amqp.Sender, *amqp.Receiver, error) {
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return nil, nil, err
	}
	paired, settled, first := map[string]any{"paired": true}, amqp.SenderSettleModeSettled.Ptr(), amqp.ReceiverSettleModeFirst.Ptr()
	// RabbitMQ ends the session if a request arrives before the credit for its reply. The receiver therefore
	// comes first, and has credit for a whole connectTimeout.
	replies, err := session.NewReceiver(ctx, rabbitManagement, &amqp.ReceiverOptions{
		Name: "management", Properties: paired, TargetAddress: rabbitManagement, RequestedSenderSettleMode: settled, SettlementMode: first,
		Credit: int32(connectTimeout/consumerCountPoll) + 1,
	})
	if err != nil {
		return nil, nil, err
	}
	requests, err := session.NewSender(ctx, rabbitManagement, &amqp.SenderOptions{
		Name: "management", Properties: paired, SourceAddress: rabbitManagement, SettlementMode: settled, RequestedReceiverSettleMode: first,
	})
	return requests, replies, err
}

package kafka

import (
	"context"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// retryRejectedAfter is the retry delay after Kafka rejects a topic or a dead letter.
const retryRejectedAfter = 5 * time.Second

type outputState uint8

const (
	queued  outputState = iota
	due                 // selected for the current flush
	stored              // confirmed by the broker
	refused             // rejected by the broker, so Forward returns an error
)

// output holds the Kafka records that must still be produced for one consumed message. They are
// either a copy of the message, which Forward sends to the parking or dead-letter topic, or the
// records that its handler returned with [Output].
type output struct {
	receipt *receipt
	records []*outgoing
	bytes   int
	state   outputState
	retryAt time.Time
	result  chan error // set only if a Forward call waits for this output
	gone    bool       // it is an orphan whose source record Kafka no longer has

	// If the records cannot be produced, the message is dead-lettered with these details instead.
	identity string
	reason   consumer.Reason
	cause    error
	headers  []map[string]string // smaller header sets to try if the record is too large
}

func (o *output) confirm(ctx context.Context) {
	o.state = stored
	if o.result != nil {
		o.result <- nil
	} else if o.reason != "" {
		o.log().ErrorContext(ctx, "warifu: message dead-lettered", "reason", o.reason, "error", o.cause)
	}
}

// reject handles Kafka's rejection of this output or its topic.
func (o *output) reject(ctx context.Context, err error) {
	switch {
	case o.result != nil:
		o.state = refused
		o.result <- err
	case !rejectsRecord(err):
		o.state = queued // wait until the topic is writable
	case o.reason == "":
		o.deadLetter(ReasonOutputRejected, err)
	case len(o.headers) > 0:
		o.shrink()
	default:
		o.log().ErrorContext(ctx, "warifu: Kafka rejects a dead letter; check the dead-letter topic's max.message.bytes and cleanup.policy", "error", err)
		o.deadLetter(o.reason, o.cause)
		o.state, o.retryAt = queued, time.Now().Add(retryRejectedAfter)
	}
}

func (o *output) deadLetter(reason consumer.Reason, cause error) {
	o.reason, o.cause = reason, cause
	o.headers = []map[string]string{
		{consumer.HeaderReason: string(reason), consumer.HeaderIdentity: o.identity, consumer.HeaderTopic: o.receipt.session.topics.Source, consumer.HeaderError: cause.Error()},
		{consumer.HeaderReason: string(reason), consumer.HeaderIdentity: o.identity},
		{consumer.HeaderReason: string(reason)},
		{},
	}
	o.shrink()
}

func (o *output) shrink() {
	o.records, o.headers = []*outgoing{o.receipt.copyTo(consumer.DeadLetter, o.headers[0])}, o.headers[1:]
}

func (o *output) log() *slog.Logger {
	s := o.receipt.session
	return s.logger().With("topic", s.topics.Source, "position", o.receipt.position)
}

package kafka

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// NewPublisher returns an outbox publisher that waits for the broker's acknowledgement.
// Keep the client's defaults of idempotent writes and acks=all. Kafka has no
// deduplication ID, so consumers read the header consumer.HeaderEventID.
func NewPublisher(client *kgo.Client) outbox.Publisher {
	return outbox.PublisherFunc(func(ctx context.Context, messages []outbox.Message) []error {
		records := make([]*kgo.Record, len(messages))
		for i := range messages {
			m := &messages[i]
			// An empty body must not become a tombstone.
			records[i] = &kgo.Record{Topic: m.Topic, Value: append([]byte{}, m.Body...), Headers: recordHeaders(adapter.Headers(m, true))}
			if m.Key != "" {
				records[i].Key = []byte(m.Key)
			}
		}
		errs := produce(ctx, client, records)
		for i, err := range errs {
			// The broker rejects whole batches, so these count as attempts rather than poison.
			rejected := errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, kerr.InvalidRecord) ||
				errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.InvalidTopicException) || records[i].Topic == ""
			if err != nil && !rejected {
				errs[i] = adapter.Unavailable(err)
			}
		}
		return errs
	})
}

package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// NewPublisher returns an outbox publisher that waits for the broker's acknowledgement.
// Keep the client's defaults of idempotent writes and acks=all. Kafka has no
// deduplication ID, so consumers read the header consumer.HeaderEventID.
//
// For Azure Event Hubs, give the client kgo.ProducerBatchCompression(kgo.NoCompression()).
func NewPublisher(client *kgo.Client) outbox.Publisher {
	return outbox.PublisherFunc(func(ctx context.Context, messages []outbox.Message) []error {
		return adapter.PublishByTopic(messages, func(batch []outbox.Message) []error { return publishTopic(ctx, client, batch) })
	})
}

func publishTopic(ctx context.Context, client *kgo.Client, messages []outbox.Message) []error {
	topic, records := messages[0].Topic, make([]*kgo.Record, len(messages))
	for i := range messages {
		m := &messages[i]
		// Value is never nil, because Kafka treats a nil value as a deletion (tombstone).
		records[i] = &kgo.Record{Topic: topic, Value: append([]byte{}, m.Body...), Headers: recordHeaders(adapter.Headers(m, true))}
		if m.Key != "" {
			records[i].Key = []byte(m.Key)
		}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var lookup sync.WaitGroup
	defer lookup.Wait()
	defer cancel(nil)
	lookup.Go(func() {
		if backoff.Sleep(ctx, topicLookupAfter) != nil {
			return
		}
		if err := unusableTopic(ctx, client, topic); err != nil {
			cancel(err)
		}
	})
	errs := produce(ctx, client, records)
	if slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, kerr.UnknownTopicID) }) {
		client.PurgeTopicsFromProducing(topic) // otherwise the client never accepts a recreated topic
	}
	for i, err := range errs {
		if errors.Is(err, context.Canceled) {
			err = cmp.Or(context.Cause(ctx), err)
		}
		if exceedsSize(err) && exceedsBatch(client, records[i]) {
			errs[i] = adapter.Poison(err)
		} else if err != nil && records[i].Topic != "" {
			errs[i] = classifyPublish(err)
		}
	}
	return errs
}

// exceedsBatch reports whether the record alone exceeds the client's batch size limit.
func exceedsBatch(client *kgo.Client, r *kgo.Record) bool {
	limit, ok := client.OptValue(kgo.ProducerBatchMaxBytesFn).(func(string) int32)
	return ok && recordBytes(r)-recordOverhead > int(limit(r.Topic))
}

// topicLookupAfter is how long a publish may take before it checks that its topic exists and is
// allowed. The Kafka client reports a bad topic only after several metadata refreshes, which would
// delay the whole batch.
const topicLookupAfter = 250 * time.Millisecond

// unusableTopic returns an error only if the broker reports the topic as missing or forbidden.
func unusableTopic(ctx context.Context, client *kgo.Client, topic string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	if resp, err := req.RequestWith(ctx, client); err == nil && len(resp.Topics) == 1 {
		creates, _ := client.OptValue(kgo.AllowAutoTopicCreation).(bool)
		code := resp.Topics[0].ErrorCode
		if code == kerr.TopicAuthorizationFailed.Code || code == kerr.UnknownTopicOrPartition.Code && !creates {
			return kerr.ErrorForCode(code)
		}
	}
	return nil
}

func classifyPublish(err error) error {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return adapter.Forbidden(err)
	case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.UnknownTopicID), errors.Is(err, kerr.InvalidTopicException):
		return adapter.NoTopic(err)
	case errors.Is(err, kerr.UnsupportedForMessageFormat), errors.Is(err, kerr.UnsupportedCompressionType):
		return adapter.Unavailable(fmt.Errorf("the broker may not support compression; turn it off in the client: %w", err))
	case errors.Is(err, kerr.MessageTooLarge), errors.Is(err, kerr.RecordListTooLarge), errors.Is(err, kerr.InvalidRecord):
		return err // not marked permanent, because another record in the same batch may be the cause
	}
	return adapter.Unavailable(err)
}

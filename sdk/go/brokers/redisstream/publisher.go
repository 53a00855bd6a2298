package redisstream

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// NewPublisher returns an outbox publisher. A message's topic names the stream. Its body goes in
// the field "body", and its headers become fields.
//
// With a producerID, Redis also deduplicates by event ID (XADD IDMP). That needs Redis 8.6 or
// later; pass "" for older servers. All relays of one outbox must use the same producerID.
func NewPublisher(client redis.UniversalClient, producerID string) outbox.Publisher {
	return outbox.PublisherFunc(func(ctx context.Context, messages []outbox.Message) []error {
		return adapter.PublishEach(messages, func(m *outbox.Message) error {
			fields := adapter.Headers(m, true)
			if _, taken := fields[defaultBodyField]; taken {
				return adapter.Poison(errors.New(`the header name "body" is reserved`))
			}
			fields[defaultBodyField] = string(m.Body)
			args := &redis.XAddArgs{Stream: m.Topic, Values: pairs(fields)}
			if producerID != "" {
				args.ProducerID, args.IdempotentID = producerID, m.ID
			}
			err := client.XAdd(ctx, args).Err()
			if err == nil || redis.HasErrorPrefix(err, "WRONGTYPE") {
				return err
			}
			if redis.HasErrorPrefix(err, "NOPERM") {
				return adapter.Forbidden(err)
			}
			return adapter.Unavailable(err)
		})
	})
}

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/cmd/internal/appdb"
	"github.com/warifu/warifu/sdk/go/brokers/redisstream"
)

func newRedis(u brokerURL) (*publisher, error) {
	producerID, durability := u.take("producer_id"), u.take("durability")
	options, err := redis.ParseURL(u.String())
	if err != nil {
		return nil, appdb.ErrInvalid
	}
	switch durability {
	case "":
		options.OnConnect = requireDurable // on each connection, because a restart can change the settings
	case "unchecked":
	default:
		return nil, fmt.Errorf("durability %q: use unchecked, or omit it", durability)
	}
	options.ContextTimeoutEnabled = true // otherwise the client ignores the publish timeout
	client := redis.NewClient(options)
	return &publisher{redisstream.NewPublisher(client, producerID), func() { _ = client.Close() }}, nil
}

// requireDurable fails unless Redis writes an entry to disk before it confirms it. The relay never
// resends a confirmed event, so a crash of Redis would lose it.
func requireDurable(ctx context.Context, conn *redis.Conn) error {
	const override = "or add durability=unchecked to the broker URL to accept that risk"
	settings, err := conn.ConfigGet(ctx, "append*").Result()
	if refusal, ok := errors.AsType[redis.Error](err); ok {
		// Not wrapped: the adapter would take NOPERM for a forbidden stream, and count an attempt.
		return fmt.Errorf("cannot check whether a crash of Redis would lose events (%s): allow CONFIG GET, %s", refusal.Error(), override)
	}
	if err == nil && (settings["appendonly"] != "yes" || settings["appendfsync"] != "always") {
		return fmt.Errorf("a crash of Redis would lose events, because it has appendonly %q and appendfsync %q: set them to yes and always, %s",
			settings["appendonly"], settings["appendfsync"], override)
	}
	return err
}

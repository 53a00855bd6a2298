package redisstream

import (
	"cmp"
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// noEntry is an invalid stream entry ID. Redis checks permissions before it parses the ID, so a
// command with this ID tests the user's permissions without changing anything.
const noEntry = "warifu-permission-check"

// probeRead checks that the Redis user may run the commands needed to consume the stream.
func (b *broker) probeRead(ctx context.Context, stream string) error {
	group, name := b.cfg.Group, b.cfg.Consumer
	read := b.client.XReadGroup(ctx, &redis.XReadGroupArgs{Group: group, Consumer: name, Streams: []string{stream, noEntry}, Block: -1})
	errs := []error{
		denial("XREADGROUP", stream, read.Err()), b.probe(ctx, "XACK", stream, group, noEntry),
		b.probe(ctx, "XAUTOCLAIM", stream, group, name, 0, noEntry), b.probe(ctx, "XCLAIM", stream, group, name, 0, noEntry),
	}
	if stream != b.streams.Source {
		_, err := b.client.TxPipelined(ctx, func(tx redis.Pipeliner) error { return tx.XDel(ctx, stream, noEntry).Err() })
		errs = append(errs, cmp.Or(b.probe(ctx, "XDEL", stream, noEntry), denial("MULTI", stream, err)))
	}
	return errors.Join(errs...)
}

func (b *broker) probe(ctx context.Context, command, key string, args ...any) error {
	cmd := redis.NewCmd(ctx, append([]any{command, key}, args...)...)
	cmd.SetFirstKeyPos(1)
	return denial(command, key, b.client.Process(ctx, cmd))
}

// denial returns a configuration error if err denies access, and nil otherwise.
func denial(command, key string, err error) error {
	switch {
	case redis.HasErrorPrefix(err, "NOPERM"):
		return consumer.ConfigError("the user needs the permission to run %s on key %q: %w", command, key, err)
	case redis.HasErrorPrefix(err, "NOAUTH"), redis.HasErrorPrefix(err, "WRONGPASS"):
		return consumer.ConfigError("%w; check the user and its password", err)
	}
	return nil
}

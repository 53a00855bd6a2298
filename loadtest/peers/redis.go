// Package peers provides the baselines for Warifu's benchmarks: do-it-yourself deduplication on
// Redis, PostgreSQL and NATS, with every write synced to disk.
package peers

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/process"
)

// RedisProgram is the name of the Redis server binary, and of its Debian package.
const RedisProgram = "redis-server"

// keyTTL matches Warifu's default retention.
const keyTTL = 48 * time.Hour

// StartRedis starts a Redis server that syncs every write before it responds, and returns the
// process and its address. Snapshots and log rewrites are off, because they would slow the
// baseline.
func StartRedis(ctx context.Context, dir string) (*process.Process, string, error) {
	program, err := exec.LookPath(RedisProgram)
	if err != nil {
		return nil, "", fmt.Errorf("redis: %w; install the Debian package redis-server, or use -only to skip the experiments that need it", err)
	}
	port, err := process.FreePort(ctx)
	if err != nil {
		return nil, "", err
	}
	p, err := process.Start(ctx, "redis", dir, nil, program,
		"--bind", "127.0.0.1", "--port", port, "--dir", dir, "--daemonize", "no",
		"--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0", "--save", "")
	if err != nil {
		return nil, "", err
	}
	address := "127.0.0.1:" + port
	return awaitListening(ctx, p, address)
}

// awaitListening waits until p accepts connections. On failure it stops p, which would otherwise disturb the
// next measurement.
func awaitListening(ctx context.Context, p *process.Process, address string) (*process.Process, string, error) {
	if err := p.AwaitTCP(ctx, address); err != nil {
		return nil, "", errors.Join(err, p.Stop())
	}
	return p, address, nil
}

// RedisClaims returns an operation that runs SET NX with a TTL, and a function that closes the
// client. Each caller gets a connection, so that Redis can cover concurrent claims with one disk
// sync.
//
// Deprecated: Use [RedisDo], which also stores a result.
func RedisClaims(address string, callers int, key func() string) (measure.Op, func() error) {
	pool := sync.OnceValues(func() (rueidis.Client, error) {
		client, err := rueidis.NewClient(rueidis.ClientOption{
			InitAddress: []string{address}, ForceSingleClient: true, DisableCache: true,
			DisableAutoPipelining: true, BlockingPoolSize: callers,
		})
		if client != nil {
			return client, nil // after a failed connection, the next call connects again
		}
		return nil, err
	})
	claim := func(ctx context.Context, _ int) (int, error) {
		client, err := pool()
		if err == nil {
			err = client.Do(ctx, client.B().Set().Key(key()).Value("1").Nx().Px(keyTTL).Build()).Error()
		}
		if rueidis.IsRedisNil(err) {
			err = ErrSeen
		}
		return 1, err
	}
	return claim, func() error {
		if client, err := pool(); err == nil {
			client.Close()
		}
		return nil
	}
}

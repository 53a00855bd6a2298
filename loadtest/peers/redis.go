// Package peers provides the baselines for Warifu's benchmarks: do-it-yourself deduplication on
// Redis and PostgreSQL, with every write synced to disk.
package peers

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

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
	if err := p.AwaitTCP(ctx, address); err != nil {
		return nil, "", errors.Join(err, p.Stop()) // it would disturb the next measurement
	}
	return p, address, nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
)

func embeddedReplays(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	return replays(ctx, f, ours, f.side)
}

func sqlReplays(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	db, err := f.startPostgres(ctx)
	if err != nil {
		return nil, err
	}
	ours, err := f.startWarifuOn(ctx, db)
	if err != nil {
		return nil, err
	}
	return replays(ctx, f, ours, func(name string, j job) ratio.Side { return db.side(f, name, countWarifuRows, j) })
}

// replays compares duplicate claims, which return a stored result, with new claims. It first
// completes as many events as the -completed flag specifies.
func replays(ctx context.Context, f *fixture, ours *target, side func(string, job) ratio.Side) (*ratio.Experiment, error) {
	j := ours.job("sdk-prepare", callersSDK)
	j.Seed, j.Keys = rand.Uint64(), f.opts.completed
	if _, err := j.run(ctx); err != nil {
		return nil, err
	}
	j.Role = "sdk-replay"
	return versus(f.name, side("replays, 256 callers", j), side("fresh claims, 256 callers", ours.job("sdk-claim", callersSDK)), 1), nil
}

// sdkPrepare completes j.Keys events before a measurement.
func sdkPrepare(ctx context.Context, j *job) (s measure.Sample, err error) {
	client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	gen := &eventGenerator{seed: j.Seed}
	err = parallel(ctx, j.Callers, j.Keys, func(n int) error {
		return claimAndCompleteEvent(ctx, client, gen.event(uint64(n))) //nolint:gosec // n is not negative
	})
	return measure.Sample{Ops: int64(j.Keys), Seconds: 1}, err
}

// sdkReplay claims events that sdkPrepare completed.
func sdkReplay(ctx context.Context, j *job) (measure.Sample, error) {
	gen := &eventGenerator{seed: j.Seed}
	return withSDK(ctx, j, func(client *warifu.Client) measure.Op {
		return func(ctx context.Context, _ int) (int, error) {
			resp, err := client.Claim(ctx, gen.event(rand.Uint64N(uint64(j.Keys)))) //nolint:gosec // Keys is positive
			if err == nil && (resp.Decision != warifu.Duplicate || len(resp.Stored.Body) != resultLen) {
				err = fmt.Errorf("a completed event got the decision %s with %d bytes", resp.Decision, len(resp.Stored.Body))
			}
			return 1, err
		}
	})
}

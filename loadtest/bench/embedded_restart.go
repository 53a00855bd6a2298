package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const roleFromStart = "whole-sdk-from-start"

// Keys of Sample.Extra.
const (
	halfEvents    = "first_half_events"
	halfSeconds   = "first_half_seconds"
	halfClientCPU = "first_half_client_cpu_s"
	halfServerCPU = "first_half_server_cpu_s"
	liveSeconds   = "seconds_until_live"
)

// restartBudget is the lowest acceptable rate after a crash, relative to the usual rate.
const restartBudget = 0.7

// embeddedRestart kills a loaded server on the large embedded store, and compares the rate after
// its start with the usual rate. A crash takes two minutes to measure, so there is only one.
func embeddedRestart(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	large, err := f.copyLargeStore(ctx)
	if err != nil {
		return nil, err
	}
	var restarted measure.Sample
	usual := ratio.Side{Name: "usual", Measure: func(ctx context.Context, _ int) (s measure.Sample, err error) {
		s, restarted, err = f.measureCrash(ctx, large.dir)
		return s, err
	}}
	part := func(fraction float64, sample func() measure.Sample) ratio.Side {
		return ratio.Side{
			Name:    fmt.Sprintf("first %g s", fraction*fullRoundFactor*f.opts.seconds),
			Measure: func(context.Context, int) (measure.Sample, error) { return sample(), nil },
		}
	}
	half := part(0.5, func() measure.Sample {
		x := restarted.Extra
		return measure.Sample{Ops: int64(x[halfEvents]), Seconds: x[halfSeconds], ClientCPU: x[halfClientCPU], ServerCPU: x[halfServerCPU]}
	})
	whole := part(1, func() measure.Sample { return restarted })
	return &ratio.Experiment{
		Name: f.name, Once: true, Sides: []ratio.Side{usual, half, whole},
		Comparisons: []ratio.Comparison{
			{ID: f.name, Unit: "events", Ours: half.Name, Against: usual.Name, Budget: restartBudget},
			{ID: f.name, Unit: "events", Ours: whole.Name, Against: usual.Name, Budget: restartBudget},
		},
		Floors: []ratio.Floor{
			{ID: f.name, What: "seconds from the start until live", Side: whole.Name, Key: liveSeconds},
			{ID: f.name, What: whole.Name + ": peak RSS, MiB", Side: whole.Name, Key: peakMiB},
			{ID: f.name, What: "peak RSS at the end, MiB", Side: usual.Name, Key: peakMiB},
		},
	}, nil
}

// measureCrash measures the usual rate both before and after the crash, so that a drift of the
// machine's speed favours neither side.
func (f *fixture) measureCrash(ctx context.Context, dir string) (usual, restarted measure.Sample, err error) {
	t, err := f.startDev(ctx, "--data", dir)
	if err != nil {
		return usual, restarted, err
	}
	before, err := f.measureSettled(ctx, t, 1)
	if err != nil {
		return usual, restarted, err
	}
	if err := f.killUnderLoad(ctx, t); err != nil {
		return usual, restarted, err
	}
	began := time.Now()
	if t, err = f.startDev(ctx, "--data", dir); err != nil {
		return usual, restarted, err
	}
	live := time.Since(began)
	if restarted, err = f.measureFromStart(ctx, t, "restarted", 1); err != nil {
		return usual, restarted, err
	}
	restarted.Extra[liveSeconds] = live.Seconds()
	usual, err = f.measureSettled(ctx, t, 2)
	usual.Ops, usual.Seconds = usual.Ops+before.Ops, usual.Seconds+before.Seconds
	usual.ClientCPU, usual.ServerCPU = usual.ClientCPU+before.ClientCPU, usual.ServerCPU+before.ServerCPU
	return usual, restarted, err
}

// measureSettled first waits for the work that follows a start.
func (f *fixture) measureSettled(ctx context.Context, t *target, round int) (measure.Sample, error) {
	if err := errors.Join(t.awaitFilter(ctx), awaitIdle(ctx, t.cpu)); err != nil {
		return measure.Sample{}, err
	}
	return f.measureFromStart(ctx, t, "usual", round)
}

func (f *fixture) measureFromStart(ctx context.Context, t *target, name string, round int) (measure.Sample, error) {
	j := t.job(roleFromStart, callersSDK)
	j.Seconds = fullRoundFactor * f.opts.seconds
	s, err := f.runJob(ctx, name, round, j)
	if err != nil {
		return s, err
	}
	return s, t.recordState(ctx, &s)
}

// killUnderLoad leaves a log to replay. An idle store would have flushed its memtables.
func (f *fixture) killUnderLoad(ctx context.Context, t *target) error {
	j := t.job("whole-sdk", callersSDK)
	j.Keys = math.MaxInt32
	var killed atomic.Bool
	return withBackground(ctx, func(ctx context.Context) error {
		if _, err := j.run(ctx); !killed.Load() {
			return errors.Join(errors.New("the load ended before the crash"), err)
		}
		return nil
	}, func(ctx context.Context) error {
		err := backoff.Sleep(ctx, time.Duration(2*f.opts.seconds*float64(time.Second)))
		killed.Store(true)
		return errors.Join(err, t.kill())
	})
}

// measureSDKFromStart is measureSDK without an uncounted warm-up. Sample.Extra has the figures of
// the first half.
func measureSDKFromStart(ctx context.Context, j *job) (s measure.Sample, err error) {
	began := time.Now()
	serverCPU, err := process.CPUSeconds(j.PID)
	if err != nil {
		return s, err
	}
	client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	var (
		events, ended atomic.Int64
		halves        [2]measure.Sample // each is counted from the start
	)
	do, half := doWith(client), j.plan().Window/2
	s, err = measureClaimAndComplete(ctx, j, func(ctx context.Context, consumer, id string, digest []byte, handle peers.Handler) error {
		if err := do(ctx, consumer, id, digest, handle); err != nil {
			return err
		}
		n, took := events.Add(1), time.Since(began)
		// The first event after the end of a half takes that half's sample.
		i := ended.Load()
		if int(i) == len(halves) || took < time.Duration(i+1)*half || !ended.CompareAndSwap(i, i+1) {
			return nil
		}
		own, ownErr := process.CPUSeconds(os.Getpid())
		server, serverErr := process.CPUSeconds(j.PID)
		halves[i] = measure.Sample{Ops: n, Seconds: took.Seconds(), ClientCPU: own, ServerCPU: server - serverCPU}
		return errors.Join(ownErr, serverErr)
	})
	if err != nil {
		return s, err
	}
	first, whole := halves[0], halves[1]
	s.Ops, s.Seconds, s.ClientCPU, s.ServerCPU = whole.Ops, whole.Seconds, whole.ClientCPU, whole.ServerCPU
	s.Extra[halfEvents], s.Extra[halfSeconds] = float64(first.Ops), first.Seconds
	s.Extra[halfClientCPU], s.Extra[halfServerCPU] = first.ClientCPU, first.ServerCPU
	return s, nil
}

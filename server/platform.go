package server

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/server/overload"
)

// newSweeper makes what deletes expired records beside traffic, for every server that
// administers its store.
func (s *Server) newSweeper(cfg *Config) (*sweep.Sweeper, error) {
	p := cfg.Platform
	sw, err := sweep.New(sweep.Config{
		Store: cfg.Store, Registry: p.Registry, Owner: p.Owner, Clock: cfg.Clock, Pause: p.Pause,
		Period: p.SweepPeriod, ClaimRate: newClaimRate(cfg.Clock, func() int64 { return s.arbiter.Stats().Claims.Items }),
		Busy: s.busy, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	return sw, watchSweeps(cfg.Registry, sw)
}

// claimRateSpan is over how long claims are counted at least: sweeps ask before
// every step, and of a moment the rate says nothing.
const claimRateSpan = 10 * time.Second

// newClaimRate returns a function that says how many claims per second were asked
// lately, duplicates included; below 0 until a span is over. What is claimed now
// expires one retention later: a sweep that is as fast keeps up then, too.
func newClaimRate(clock func() time.Time, claims func() int64) func() float64 {
	var mu sync.Mutex
	began, counted, rate := clock(), claims(), -1.0
	return func() float64 {
		mu.Lock()
		defer mu.Unlock()
		if span := clock().Sub(began); span >= claimRateSpan {
			n := claims()
			rate = float64(n-counted) / span.Seconds()
			began, counted = began.Add(span), n
		} else if span < 0 { // the clock was set back
			began, counted = began.Add(span), claims()
		}
		return rate
	}
}

// busy reports whether traffic has no room to spare for what can wait.
func (s *Server) busy() bool {
	return s.limiter.Queued(overload.Claim) > 0 || s.limiter.Working()*4 >= s.limiter.Limit()*3
}

// watchSweeps registers the metrics of sweeps. None costs a look at the store.
func watchSweeps(registry prometheus.Registerer, sw *sweep.Sweeper) error {
	counter := func(name, help string, read func(*sweep.Counters) int64) error {
		return registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 {
			return float64(read(new(sw.Counters())))
		}))
	}
	gauge := func(name, help string, read func(*sweep.Counters) float64) error {
		return registry.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return read(new(sw.Counters()))
		}))
	}
	return errors.Join(
		counter("warifu_sweep_looked_total", "Records that sweeps of this server have looked at.", func(c *sweep.Counters) int64 { return c.Looked }),
		counter("warifu_sweep_deleted_total", "Records that sweeps of this server have deleted.", func(c *sweep.Counters) int64 { return c.Deleted }),
		counter("warifu_sweep_steps_total", "Steps that sweeps of this server have made.", func(c *sweep.Counters) int64 { return c.Steps }),
		counter("warifu_sweep_failures_total", "Steps that failed and were made again.", func(c *sweep.Counters) int64 { return c.Failures }),
		gauge("warifu_sweep_lag_seconds", "For how long, at most, a record of any shard has been due and is there still.", func(c *sweep.Counters) float64 { return c.Lag.Seconds() }),
		gauge("warifu_sweep_backlog", "About how many records of all shards are due.", func(c *sweep.Counters) float64 { return float64(c.Backlog) }),
		gauge("warifu_sweep_paused", "Whether sweeps are paused.", func(c *sweep.Counters) float64 { return flag(c.Paused) }),
		gauge("warifu_sweep_clock_suspect", "Whether nothing is deleted because the store's clock jumped.", func(c *sweep.Counters) float64 { return flag(c.ClockSuspect) }),
	)
}

// background is what runs beside the answering of claims.
func (s *Server) background() []func(context.Context) error {
	all := []func(context.Context) error{s.admin.Run, s.sweeper.Run, s.redeliveries.Run, s.overview.Run, s.presence.Run}
	if s.backups != nil {
		all = append(all, s.backups.Run)
	}
	return all
}

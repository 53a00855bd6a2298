package metrics

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/server/redelivery"
)

// RegisterBackups registers the backup metrics.
func RegisterBackups(registry prometheus.Registerer, backups *backup.Keeper) error {
	gauge := func(name, help string, read func(*backup.Stats) float64) error {
		return registry.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return read(new(backups.Stats()))
		}))
	}
	return errors.Join(
		gauge("warifu_backup_last_timestamp_seconds", "Start time of this server's last complete backup; 0 if there is none.", func(s *backup.Stats) float64 {
			if s.Last.IsZero() {
				return 0
			}
			return float64(s.Last.Unix())
		}),
		gauge("warifu_backup_every_seconds", "Interval between scheduled backups; 0 if they are disabled.", func(s *backup.Stats) float64 { return s.Every.Seconds() }),
		registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "warifu_backup_failures_total", Help: "Failed backups on this server."}, func() float64 {
			return float64(backups.Stats().Failures)
		})),
	)
}

// RegisterSweeps registers the sweep metrics. None of them queries the store.
func RegisterSweeps(registry prometheus.Registerer, sw *sweep.Sweeper) error {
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
		counter("warifu_sweep_looked_total", "Records examined by this server's sweeps.", func(c *sweep.Counters) int64 { return c.Looked }),
		counter("warifu_sweep_deleted_total", "Records deleted by this server's sweeps.", func(c *sweep.Counters) int64 { return c.Deleted }),
		counter("warifu_sweep_steps_total", "Sweep steps run by this server.", func(c *sweep.Counters) int64 { return c.Steps }),
		counter("warifu_sweep_failures_total", "Sweep steps that failed and were retried.", func(c *sweep.Counters) int64 { return c.Failures }),
		gauge("warifu_sweep_lag_seconds", "Upper bound on how long a record in any shard has been due for deletion.", func(c *sweep.Counters) float64 { return c.Lag.Seconds() }),
		gauge("warifu_sweep_backlog", "Estimated number of records due for deletion, across all shards.", func(c *sweep.Counters) float64 { return float64(c.Backlog) }),
		gauge("warifu_sweep_paused", "1 if sweeps are paused.", func(c *sweep.Counters) float64 { return boolValue(c.Paused) }),
		gauge("warifu_sweep_clock_suspect", "1 if sweeps are stopped because the store's clock jumped.", func(c *sweep.Counters) float64 { return boolValue(c.ClockSuspect) }),
	)
}

// RegisterRedeliveries registers metrics for the redeliveries of all consumers together. The
// PlanRetention RPC reports them per consumer.
func RegisterRedeliveries(to prometheus.Registerer, m *redelivery.Meter) error {
	counter := func(name, help string, read func(redelivery.Stats) int64) error {
		return to.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(read(m.Stats())) }))
	}
	return errors.Join(
		to.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "warifu_redelivery_consumers", Help: "Consumers whose redelivery delays this server tracks.",
		}, func() float64 { return float64(m.Stats().Consumers) })),
		counter("warifu_redelivery_late_total", "Duplicates that arrived after their consumer's redelivery window.", func(s redelivery.Stats) int64 { return s.Late }),
		counter("warifu_redelivery_unmeasured_total", "Duplicate and TOO_OLD claims left out of redelivery statistics because the server tracks too many consumers.", func(s redelivery.Stats) int64 { return s.Unmeasured }),
		counter("warifu_redelivery_additions_total", "Writes of this server's redelivery statistics to a tenant's shared totals.", func(s redelivery.Stats) int64 { return s.Additions }),
		counter("warifu_redelivery_failures_total", "Failed reads and writes of redelivery statistics and findings.", func(s redelivery.Stats) int64 { return s.Failures }),
		counter("warifu_redelivery_findings_total", "Findings raised or updated because a redelivery window is too short.", func(s redelivery.Stats) int64 { return s.Findings }),
		counter("warifu_redelivery_evicted_total", "Consumers evicted from a tenant's stored redelivery statistics to make space for others.", func(s redelivery.Stats) int64 { return s.Evicted }),
	)
}

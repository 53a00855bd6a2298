package server

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/backup"
)

// watchBackups registers the metrics of backups.
func watchBackups(registry prometheus.Registerer, k *backup.Keeper) error {
	gauge := func(name, help string, read func(*backup.Stats) float64) error {
		return registry.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return read(new(k.Stats()))
		}))
	}
	return errors.Join(
		gauge("warifu_backup_last_timestamp_seconds", "When the last whole backup in this server's folder was begun; 0: there is none.", func(s *backup.Stats) float64 {
			if s.Last.IsZero() {
				return 0
			}
			return float64(s.Last.Unix())
		}),
		gauge("warifu_backup_every_seconds", "How often a backup is made without being asked for; 0: never.", func(s *backup.Stats) float64 { return s.Every.Seconds() }),
		registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "warifu_backup_failures_total", Help: "Backups of this server that failed."}, func() float64 {
			return float64(k.Stats().Failures)
		})),
	)
}

package server

import (
	"math/rand/v2"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/internal/consumerusage"
	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/overview"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/server/repeats"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// newRedeliveryMeter creates the meter of redelivery delays. With Config.Platform, all servers
// share their measurements through the registry.
func newRedeliveryMeter(cfg *Config) (*redelivery.Meter, error) {
	c := redelivery.Config{Clock: cfg.Clock, Logger: cfg.Logger}
	if cfg.Platform != nil {
		c.Registry, c.Rand = cfg.Platform.Registry, rand.Float64
		c.Lives = func(id claim.TenantID) bool { return cfg.Directory.Table().Writable(id) }
	}
	m, err := redelivery.New(c)
	if err != nil {
		return nil, err
	}
	return m, metrics.RegisterRedeliveries(cfg.Registry, m)
}

// setUpAdminStats creates the statistics that only the admin API and the console read.
func (s *Server) setUpAdminStats(cfg *Config) (err error) {
	if s.activity = cfg.Platform.Activity; s.activity == nil {
		s.activity = &activity.Memory{}
	}
	recorder := traffic.Config{Store: s.activity, Directory: s.directory, Clock: s.clock, Logger: cfg.Logger}
	if s.quotas != nil {
		recorder.StoredBytes = s.quotas.StoredBytes
	}
	s.stats.Traffic = traffic.New(recorder)
	s.usage = consumerusage.NewCache(s.store, s.quotas, s.clock)
	s.stats.Deliveries = deliveries.New(deliveries.Config{
		Activity: s.activity, Records: s.store, Clock: s.clock, Logger: cfg.Logger,
		Tenants: func(yield func(claim.TenantID) bool) {
			for t := range s.directory.Table().Tenants() {
				if !yield(t.ID) {
					return
				}
			}
		},
		Writable: func(id claim.TenantID) bool { return s.directory.Table().Writable(id) },
	})
	s.stats.Repeats = repeats.New(claim.FromTime(cfg.Clock()))
	s.stats.Overview, err = overview.New(overview.Config{
		Gatherer: cfg.Registry, Clock: cfg.Clock, Pause: cfg.Platform.Pause, Logger: cfg.Logger,
		Latency: func(method string) prometheus.Metric { return s.meter.Latency(method) }, // s.meter is created later
	})
	return err
}

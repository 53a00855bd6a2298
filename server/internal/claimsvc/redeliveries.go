package server

import (
	"errors"
	"math/rand/v2"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// newMeter makes what measures redeliveries: for all servers of a store that is
// administered, and else for this one alone.
func newMeter(cfg *Config) (*redelivery.Meter, error) {
	c := redelivery.Config{Clock: cfg.Clock, Logger: cfg.Logger}
	if cfg.Platform != nil {
		c.Registry, c.Rand = cfg.Platform.Registry, rand.Float64
		c.Lives = func(id claim.TenantID) bool {
			t, there := cfg.Directory.Table().TenantByID(id)
			return there && t.State != registry.TenantDeleting
		}
	}
	m, err := redelivery.New(c)
	if err != nil {
		return nil, err
	}
	return m, watchRedeliveries(cfg.Registry, m)
}

// watchRedeliveries registers the metrics. No consumer is a label: what each of them
// does, PlanRetention says.
func watchRedeliveries(to prometheus.Registerer, m *redelivery.Meter) error {
	counter := func(name, help string, read func(redelivery.Stats) int64) error {
		return to.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(read(m.Stats())) }))
	}
	return errors.Join(
		to.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "warifu_redelivery_consumers", Help: "Consumers whose redeliveries this server measures.",
		}, func() float64 { return float64(m.Stats().Consumers) })),
		counter("warifu_redelivery_late_total", "Duplicates that came after their consumer's redelivery window.", func(s redelivery.Stats) int64 { return s.Late }),
		counter("warifu_redelivery_unmeasured_total", "Duplicates and claims that were TOO_OLD of consumers beyond those that a server measures.", func(s redelivery.Stats) int64 { return s.Unmeasured }),
		counter("warifu_redelivery_additions_total", "Additions to what all servers have measured of a tenant.", func(s redelivery.Stats) int64 { return s.Additions }),
		counter("warifu_redelivery_failures_total", "Additions and findings that failed.", func(s redelivery.Stats) int64 { return s.Failures }),
		counter("warifu_redelivery_findings_total", "Findings that a window is outgrown, raised or brought up to date.", func(s redelivery.Stats) int64 { return s.Findings }),
		counter("warifu_redelivery_evicted_total", "Consumers that were left out of a tenant's rows for others.", func(s redelivery.Stats) int64 { return s.Evicted }),
	)
}

// measure counts what an answer says of events that come again: which, and how late.
func (s *Server) measure(e *edge, r *claim.Request, a *claim.Answer) {
	if s.repeats != nil && repeated(a) {
		s.repeats.Note(&r.Key, a.Decision, e.now)
	}
	redelivered := a.Decision == claim.Duplicate && !a.OwnAttempt
	if !redelivered && a.Decision != claim.TooOld {
		return
	}
	c := e.policy(r.Key.Consumer)
	of := redelivery.Of{Tenant: e.tenant.ID, Consumer: measuredAs(e.tenant, c, r.Key.Consumer), Policy: &c.Policy}
	if redelivered {
		s.redeliveries.Duplicate(&of, a.Age)
		return
	}
	// By the server's clock: the store's has decided, and this only says by how much.
	plain := claim.History{Retention: c.Policy.Retention}
	s.redeliveries.TooOld(&of, plain.Horizon(e.now).Add(c.Skew).Sub(r.EventTime))
}

// repeated reports whether a claim was answered so because its event had come before.
func repeated(a *claim.Answer) bool {
	switch a.Decision {
	case claim.Duplicate, claim.HeldByOther, claim.Mismatch, claim.Doubtful, claim.TooOld:
		return !a.OwnAttempt
	case claim.Undecided, claim.Granted, claim.Unprotected, claim.AttemptEnded:
	}
	return false
}

// measuredAs is the name that a consumer is measured under: none of its own where
// it has the tenant's default policy.
func measuredAs(t *tenant.Tenant, c *tenant.Consumer, name string) string {
	if c == t.Fallback() {
		return ""
	}
	return name
}

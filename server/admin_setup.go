package server

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	adminapi "github.com/warifu/warifu/server/admin"
	"github.com/warifu/warifu/server/console"
	"github.com/warifu/warifu/server/internal/erasure"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// setUpAdmin creates the admin API and the background jobs.
func (s *Server) setUpAdmin(cfg *Config) (err error) {
	p := cfg.Platform
	if s.registry, s.backups = p.Registry, p.Backups; s.backups != nil {
		if err := metrics.RegisterBackups(cfg.Registry, s.backups); err != nil {
			return err
		}
	}
	if s.sweeper, err = s.newSweeper(cfg); err != nil {
		return err
	}
	if err := s.setUpAdminStats(cfg); err != nil {
		return err
	}
	s.erasure = erasure.New(erasure.Config{
		Store: cfg.Store, Eraser: p.Eraser, Registry: p.Registry, Directory: cfg.Directory,
		Deliveries: s.stats.Deliveries, Repeats: s.stats.Repeats, Quotas: cfg.Quotas, Pause: p.Pause, Logger: cfg.Logger,
	})
	if s.presence, err = s.newPresence(cfg); err != nil {
		return err
	}
	var lastLoaded func() claim.TenantID
	if s.syncer != nil {
		lastLoaded = s.syncer.LastTenant
	}
	s.admin, err = adminapi.New(adminapi.Config{
		Registry: p.Registry, Records: cfg.Store, Activity: s.stats.Traffic.ArchivingStore(), Refresh: p.Refresh, Quotas: cfg.Quotas, QuotaDefaults: cfg.QuotaDefaults, DataKeys: p.DataKeys, Tokens: s.tokens,
		Owner: p.Owner, Clock: cfg.Clock, Pause: p.Pause, Reserved: p.Reserved, LastLoaded: lastLoaded, Configured: p.Configured, Logger: cfg.Logger,
		StoreTime: cfg.StoreTime, Backups: p.Backups, Sweeper: s.sweeper, Busy: s.busy, Redeliveries: s.stats.Redeliveries, Restored: func() tenant.Restored { return cfg.Directory.Table().Restored() },
		Directory: cfg.Directory,
		SignOnKey: func(id string) bool {
			return cfg.SignOn != nil && slices.ContainsFunc(cfg.SignOn.Grants, func(g console.Grant) bool { return g.KeyID == id })
		},
		WebhookCipher: p.WebhookCipher, CompactTenants: p.CompactTenants,
		Webhooks: p.Webhooks, List: cfg.Store.List, Presence: s.presence, Eraser: p.Eraser, Served: func(id claim.TenantID) bool { return cfg.Directory.Table().Writable(id) },
	})
	return err
}

// newPresence creates the heartbeat that lists this server in the registry.
func (s *Server) newPresence(cfg *Config) (*presence.Presence, error) {
	p, start := cfg.Platform, cfg.Clock()
	s.name = cmp.Or(p.Name, p.Owner)
	return presence.New(presence.Config{
		Notes: p.Registry, ID: p.Owner, Pause: p.Pause, Logger: cfg.Logger, SoleServer: p.SoleServer,
		Report: func() presence.Report {
			r := presence.Report{Name: s.name, Version: cfg.Version, Started: start.UTC(), Draining: s.draining.Load(), Features: presence.Current()}
			r.NoJournal = cfg.Journal == nil
			if p.WebhookCipher == nil {
				r.Features &^= presence.EncryptedWebhooks
			}
			r.ClaimsPerSecond, r.P99Seconds = s.stats.Overview.LatestStep()
			return r
		},
	})
}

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
	return sw, metrics.RegisterSweeps(cfg.Registry, sw)
}

// claimRateWindow is the shortest period over which the claim rate is averaged. The sweeper reads
// the rate before every batch of deletions, which is too often for a meaningful sample.
const claimRateWindow = 10 * time.Second

// newClaimRate returns a function that reports recent claims per second, including duplicates, or
// -1 during the first window. Records expire at the rate they were claimed, so a sweep at this rate
// keeps up.
func newClaimRate(clock func() time.Time, claims func() int64) func() float64 {
	var mu sync.Mutex
	start, counted, rate := clock(), claims(), -1.0
	return func() float64 {
		mu.Lock()
		defer mu.Unlock()
		if span := clock().Sub(start); span >= claimRateWindow {
			n := claims()
			rate = float64(n-counted) / span.Seconds()
			start, counted = start.Add(span), n
		} else if span < 0 { // the clock was set back
			start, counted = start.Add(span), claims()
		}
		return rate
	}
}

// busy reports whether background work should yield to requests.
func (s *Server) busy() bool {
	return s.limiter.Queued(overload.Claim) > 0 || s.limiter.Working()*4 >= s.limiter.Limit()*3
}

func (s *Server) backgroundJobs() []func(context.Context) error {
	all := []func(context.Context) error{s.admin.Run, s.erasure.Run, s.sweeper.Run, s.stats.Redeliveries.Run, s.stats.Overview.Run, s.presence.Run}
	if s.backups != nil {
		all = append(all, s.backups.Run)
	}
	return all
}

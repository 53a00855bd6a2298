// Package server assembles the API server: configuration, interceptors, routing and health checks.
// The RPC services are in its internal packages. The caller chooses the storage driver, the source
// of tenants and the listener.
//
// To shut down gracefully, call Drain, wait for load balancers to notice, call
// http.Server.Shutdown, cancel Run's context, and then close the store.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/retention/sweep"
	adminapi "github.com/warifu/warifu/server/admin"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/claimsvc"
	"github.com/warifu/warifu/server/internal/consumerusage"
	"github.com/warifu/warifu/server/internal/erasure"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/stats"
	"github.com/warifu/warifu/server/internal/streams"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storetime"
)

// Server serves the API. It is safe for concurrent use.
type Server struct {
	store     storage.Store
	directory *tenant.Directory
	clock     func() time.Time
	storeTime storetime.Keeper
	arbiter   *arbiter.Arbiter
	breaker   *breaker.Breaker
	claims    *claimsvc.Service
	syncer    *tenant.Syncer
	quotas    *quota.Quotas

	quotaDefaults quota.Limits
	stats         stats.Sinks

	// These fields are set only if Config.Platform is set.
	registry registry.Registry
	admin    *adminapi.Admin
	erasure  *erasure.Service
	sweeper  *sweep.Sweeper
	activity activity.Store
	presence *presence.Presence
	backups  *backup.Keeper // optional
	name     string         // display name of this server

	usage         *consumerusage.Cache
	tenantMetrics http.Handler

	logger *slog.Logger
	meter  *interceptor.Meter

	tokens  *pagetoken.Sealer
	limiter *interceptor.Limiter
	// throttle counts calls without a valid key.
	throttle *interceptor.Throttle
	connect  *connect.Server
	streams  *streams.Server
	public   http.Handler
	scrape   http.Handler

	stopped  atomic.Bool // Run's context ended
	draining atomic.Bool
	started  atomic.Bool // the server has been ready at least once

	readiness, storeHealth atomic.Int32 // latest results of the health checks, kept to log changes
}

// New validates cfg and builds the server. Claims fail as unavailable until Run is called.
func New(cfg Config) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	if cfg.Tracer != nil {
		cfg.Arbiter.Trace = interceptor.BatchTrace(cfg.Tracer)
	}
	s := &Server{
		store: cfg.Store, storeTime: cfg.StoreTime, clock: cfg.Clock, logger: cfg.Logger,
		tokens: pagetoken.New(cfg.PageTokenKey), directory: cfg.Directory,
		throttle: interceptor.NewThrottle(0), syncer: cfg.Synced, quotas: cfg.Quotas, quotaDefaults: cfg.QuotaDefaults,
	}
	var err error
	if s.breaker, err = breaker.New(breaker.Config{Clock: cfg.Clock}); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	cfg.Arbiter.Store = s.breaker.Watch(cfg.Store)
	if s.arbiter, err = arbiter.New(cfg.Arbiter); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	if s.stats.Redeliveries, err = newRedeliveryMeter(&cfg); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	if cfg.Platform != nil {
		if err := s.setUpAdmin(&cfg); err != nil {
			return nil, fmt.Errorf("server: %w", err)
		}
	}
	if s.limiter, err = interceptor.NewLimiter(cfg.InFlightMax); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	sources := &metrics.Sources{
		Store: s.store, Directory: s.directory, Syncer: s.syncer, Journal: cfg.Journal,
		Arbiter: s.arbiter, Breaker: s.breaker, Limiter: s.limiter, Throttle: s.throttle,
		Streams: func() int { return s.streams.Open() },
		Ready:   s.readyForScrape,
	}
	if s.stats.Metrics, err = metrics.New(cfg.Registry, sources, cfg.Version); err != nil {
		return nil, fmt.Errorf("server: register metrics: %w", err)
	}
	if err := s.register(&cfg); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	age := connectionAge{limit: cfg.ConnectionAgeMax, clock: cfg.Clock, impaired: s.impaired}
	s.streams = s.newStreams(&cfg, age)
	if s.public, err = s.newHandler(&cfg); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	s.public = age.handler(s.public)
	s.scrape = metrics.Handler(cfg.Registry)
	return s, nil
}

// Run serves claims until ctx is done, and then finishes the accepted ones. Call it once.
func (s *Server) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.stopped.Store(true) })()
	defer s.streams.Close()
	if s.admin == nil {
		return s.arbiter.Run(ctx)
	}
	background, cancel := context.WithCancel(ctx)
	jobs := s.backgroundJobs()
	// The flushers write buffered statistics to the store. They stop after the arbiter, which
	// processes the claims, so that the last claims are counted too.
	flushers := []func(context.Context) error{s.stats.Traffic.Run, s.stats.Deliveries.Run}
	results := make(chan error, len(jobs)+len(flushers))
	for _, run := range jobs {
		go func() { results <- run(background) }()
	}
	recording, stopRecording := context.WithCancel(context.WithoutCancel(ctx))
	for _, run := range flushers {
		go func() { results <- run(recording) }()
	}
	err := s.arbiter.Run(ctx)
	cancel()
	stopRecording()
	for range cap(results) {
		err = errors.Join(err, <-results)
	}
	return err
}

// Started is closed once Run accepts claims.
func (s *Server) Started() <-chan struct{} { return s.arbiter.Started() }

// running reports whether calls reach the store.
func (s *Server) running() bool {
	select {
	case <-s.arbiter.Started():
		return !s.stopped.Load()
	default:
		return false
	}
}

// impaired reports whether clients would be better served by another server.
func (s *Server) impaired() bool { return s.draining.Load() || s.breaker.Tripped() }

// Drain makes the readiness check fail from now on. Calls are still served, but clients on upgraded
// connections (see package streams) go back to ordinary HTTP requests.
func (s *Server) Drain() {
	s.draining.Store(true)
	s.streams.Drain()
}

// Connect returns the RPC dispatcher with all interceptors, for in-process transports.
func (s *Server) Connect() *connect.Server { return s.connect }

// Handler serves the public listener: the API over Connect, gRPC and gRPC-Web,
// health and reflection.
func (s *Server) Handler() http.Handler { return s.public }

// MetricsHandler serves Prometheus metrics. They contain no tenant names or event IDs, but should
// still be served on a private listener.
func (s *Server) MetricsHandler() http.Handler { return s.scrape }

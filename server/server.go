// Package server assembles the API server: configuration, interceptors, routing
// and health checks. The RPC services are in its internal packages. The caller
// chooses the storage driver, the source of tenants and the listener.
//
// To stop without losing anything: Drain; wait for load balancers to notice;
// http.Server.Shutdown, which lets calls in flight finish; end Run's context;
// close the store.
package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/retention/sweep"
	adminapi "github.com/warifu/warifu/server/admin"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/backup"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/console"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/claimsvc"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/stats"
	"github.com/warifu/warifu/server/internal/streams"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storetime"
)

// Bounds and their defaults.
const (
	// InFlightDefault bounds the calls that are decoded or worked on at once:
	// at most a MiB of body each. Long polls that wait are not among them.
	InFlightDefault = 1024
	// CallTimeoutDefault is the longest a call may take: the longest wait, and
	// time for the store before and after it.
	CallTimeoutDefault = claim.WaitMax + 10*time.Second
)

// Config of a Server. Store, Directory and Clock are required; other zero
// values are the documented defaults.
type Config struct {
	// Store keeps the claims. The server does not close it.
	Store storage.Store
	// StoreTime is the driver behind Store. Without it, ClockService fails, and event
	// times are compared with Clock alone.
	StoreTime storetime.Keeper
	// Directory holds tenants, credentials and policies.
	Directory *tenant.Directory
	// Clock tells the time: for event times in the future, key expiry,
	// durations in logs and metrics, and how long a claim has waited, for which
	// it has to carry the monotonic clock. Leases and expiries follow the
	// store's.
	Clock func() time.Time
	// Logger takes one line per failed call, and one per call at debug level.
	// Nothing is logged when nil.
	Logger *slog.Logger
	// EventHashKey is what logs hash event IDs with (interceptor.EventHash). At
	// least 16 bytes; random when empty, and then nobody can compute the hashes.
	EventHashKey []byte
	// Tracer begins spans; nil: there are none, and nothing is spent on them. The
	// server does not shut it down.
	Tracer trace.TracerProvider
	// Registry takes the metrics. The server has its own when nil.
	Registry *prometheus.Registry
	// Version is the program's, for warifu_build_info. "unknown" when empty.
	Version string
	// InFlightMax bounds calls in flight, and how many of them may ask the store
	// at once, which is fewer when it is slow. A fifth of both is reserved for
	// completions, extensions and releases. InFlightDefault when 0.
	InFlightMax int
	// CallTimeout is the longest a call may take. CallTimeoutDefault when 0, and
	// at most that: NewHTTPServer's timeouts are made for it.
	CallTimeout time.Duration
	// PageTokenKey seals page tokens. Replicas that share one accept each
	// other's tokens. Random when empty, at least 16 bytes otherwise.
	PageTokenKey []byte
	// Quotas keep tenants apart; nil: there are none. QuotaDefaults hold for
	// tenants that say nothing.
	Quotas        *quota.Quotas
	QuotaDefaults quota.Limits
	// Journal takes unprotected runs before they are answered. Without one,
	// consumers that are FAIL_OPEN fail closed. The server does not close it.
	Journal *journal.Journal
	// Synced keeps the directory up to date; nil: nobody does. A server is not
	// ready before it has.
	Synced *tenant.Syncer
	// Platform is what administration needs. Without it tenants are those of the
	// directory, and nobody can decide about claims.
	Platform *Platform
	// Console serves the admin console below PublicPath + "/console/".
	Console bool
	// Docs serves the documents below PublicPath + "/docs/", to everybody.
	Docs bool
	// Streams lets the Go SDK upgrade connections and send its batches on them. Such
	// calls pass the interceptors, but not HTTP middleware around Handler.
	Streams bool
	// PublicPath is what comes before all paths in the addresses that clients see,
	// where something in front puts it there: "/warifu", say. Paths with and without
	// it are served.
	PublicPath string
	// SignOn lets people sign in to the console without a key; nil: nobody.
	SignOn *console.SignOn
	// Arbiter tunes batching. Its Store is set from the one above.
	Arbiter arbiter.Config
}

// Platform is what a server needs to administer tenants.
type Platform struct {
	// Registry keeps tenants, consumers, keys and the audit log.
	Registry registry.Registry
	// Activity stores traffic counts, duplicates and rejections. If nil, they stay in
	// this server's memory.
	Activity activity.Store
	// Consumers lets ExplainEvent find records of undeclared consumers. If nil, it
	// searches only the declared ones.
	Consumers storage.ConsumerIndex
	// Refresh makes a change known to this server: tenant.Syncer's.
	Refresh func(context.Context) error
	// DataKeys seals results; nil: nothing is sealed.
	DataKeys adminapi.DataKeys
	// Owner names this process among all servers of the store.
	Owner string
	// Name is what people call this server, such as its host's; Owner when empty.
	Name string
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Reserved is the largest tenant ID of the configuration, and Configured says
	// which names it has; nil: none.
	Reserved   claim.TenantID
	Configured func(name string) bool
	// Backups makes those of the store; nil: nobody does here.
	Backups *backup.Keeper
	// SweepPeriod is how long a shard is left alone once it was swept to its end;
	// sweep.PeriodDefault when 0.
	SweepPeriod time.Duration
}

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

	// These fields are set only if Config.Platform is.
	registry registry.Registry
	admin    *adminapi.Admin
	sweeper  *sweep.Sweeper
	activity activity.Store
	presence *presence.Presence
	backups  *backup.Keeper // optional
	name     string         // display name of this server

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

	stopped   atomic.Bool // Run's context ended
	draining  atomic.Bool
	started   atomic.Bool  // was ready once
	readiness atomic.Int32 // of the last readiness check, to log changes
}

// New checks the configuration, all of it, and builds the server. It starts
// nothing: calls are answered "unavailable" until Run.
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
		Ready:   func() bool { return s.running() && !s.draining.Load() },
	}
	if s.stats.Metrics, err = metrics.New(cfg.Registry, sources, cfg.Version); err != nil {
		return nil, fmt.Errorf("server: register metrics: %w", err)
	}
	if err := s.register(&cfg); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	s.streams = s.newStreams(&cfg)
	if s.public, err = s.newHandler(&cfg); err != nil {
		return nil, fmt.Errorf("server: %w", err)
	}
	s.scrape = metrics.Handler(cfg.Registry)
	return s, nil
}

// validate fills in the defaults and reports all faults at once.
func (c *Config) validate() error {
	var errs []error
	failIf := func(invalid bool, text string) {
		if invalid {
			errs = append(errs, errors.New(text))
		}
	}
	failIf(c.Store == nil, "Store is missing")
	failIf(c.Directory == nil, "Directory is missing")
	failIf(c.Clock == nil, "Clock is missing")
	failIf(c.InFlightMax < 0 || c.InFlightMax > overload.CeilingMax, "InFlightMax must be within 0-1048576")
	failIf(c.CallTimeout < 0 || c.CallTimeout > CallTimeoutDefault, "CallTimeout must be within 0-"+CallTimeoutDefault.String())
	failIf(len(c.PageTokenKey) > 0 && len(c.PageTokenKey) < pagetoken.KeyBytesMin, "PageTokenKey is shorter than 16 bytes")
	failIf(len(c.EventHashKey) > 0 && len(c.EventHashKey) < interceptor.EventHashKeyBytesMin, "EventHashKey is shorter than 16 bytes")
	failIf(c.Console && c.Platform == nil, "Console requires Platform, which stores its sessions")
	errs = append(errs, CheckPublicPath(c.PublicPath))
	failIf(c.Arbiter.Store != nil && c.Arbiter.Store != c.Store, "Arbiter.Store must be the same as Store")
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Logger = slog.New(interceptor.Redacted(c.Logger.Handler()))
	if c.Registry == nil {
		c.Registry = prometheus.NewRegistry()
	}
	c.Version = cmp.Or(c.Version, "unknown")
	c.InFlightMax = cmp.Or(c.InFlightMax, InFlightDefault)
	c.CallTimeout = cmp.Or(c.CallTimeout, CallTimeoutDefault)
	if len(c.PageTokenKey) == 0 {
		c.PageTokenKey = make([]byte, 32)
		_, _ = rand.Read(c.PageTokenKey) // never fails: it ends the process instead
	}
	c.PageTokenKey = slices.Clone(c.PageTokenKey)
	return errors.Join(errs...)
}

// Run serves claims until ctx ends, then answers what was accepted before and
// returns. It can be called once.
func (s *Server) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.stopped.Store(true) })()
	defer s.streams.Close()
	if s.admin == nil {
		return s.arbiter.Run(ctx)
	}
	background, cancel := context.WithCancel(ctx)
	jobs := s.backgroundJobs()
	// The flushers stop after the arbiter, so that they store the last claims too.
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

// running reports whether calls reach the store.
func (s *Server) running() bool {
	select {
	case <-s.arbiter.Started():
		return !s.stopped.Load()
	default:
		return false
	}
}

// Drain makes the server not ready, at once and for good. Calls are still
// served, but clients that use streams go back to HTTP.
func (s *Server) Drain() {
	s.draining.Store(true)
	s.streams.Drain()
}

// Connect is the dispatcher with all interceptors, for in-process transports.
func (s *Server) Connect() *connect.Server { return s.connect }

// Handler serves the public listener: the API over Connect, gRPC and gRPC-Web,
// health and reflection.
func (s *Server) Handler() http.Handler { return s.public }

// MetricsHandler serves Prometheus metrics. They name no tenant and no event,
// and still belong on a private listener.
func (s *Server) MetricsHandler() http.Handler { return s.scrape }

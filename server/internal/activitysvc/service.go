// Package activitysvc implements warifu.v1.ActivityService, which reports stored
// traffic, monthly usage and the status of the installation.
package activitysvc

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// Config holds the dependencies of a Service. Each is required unless marked.
type Config struct {
	Traffic   *traffic.Recorder
	Directory *tenant.Directory
	Store     storage.Store
	Registry  registry.Registry
	Journal   *journal.Journal // optional
	Tokens    *pagetoken.Sealer
	Clock     func() time.Time
	Logger    *slog.Logger
}

// Service implements warifuv1connect.ActivityServiceHandler. It is safe for
// concurrent use.
type Service struct {
	cfg Config
	// These fields cache the store's statistics and the result of the last check for a database
	// failover, so that both can be reported during a store outage.
	stats    atomic.Pointer[storage.Stats]
	failover atomic.Pointer[failoverSearch]
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

// Package sweep deletes what is expired, so that the space comes back. No answer
// depends on it: a sweeper that was off for days, that runs twice, or that dies
// between any two steps costs space and nothing else. What may be deleted is
// decided by the store, again for every record, in storage.Store.Sweep.
//
// # Who sweeps what
//
// Every server has a Sweeper. A shard is swept under a lease of the registry, by
// one server at a time, from the cursor that the lease carries. How far a shard is
// lies with that cursor, so every server, and whoever asks one, sees all of them,
// and a shard that another has just swept is left alone for the period. Leases
// are a matter of economy: two that sweep one shard are wasteful and never wrong.
//
// A run through a shard starts at the expiry where the previous one ended, whichever
// server made it: see resume.go.
//
// # How fast
//
// The rate follows from what has to be kept up with (claims per second where that
// is known, or what expired between two sweeps) and from the backlog; the size of
// a step from how long steps take. Both are pure functions: see pace.go. A sweep
// yields to traffic, but never below the rate that clears the backlog within one
// window.
//
// # When it does not
//
// While the store's clock is suspect nothing is deleted; it is looked at again
// after each period. While sweeps are paused, for all servers and over restarts,
// only the lag grows: see Pause. A job that cannot be read may be a pause, and is one.
package sweep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Bounds and defaults of Config.
const (
	PeriodDefault = 30 * time.Second
	PeriodMin     = time.Second
	PeriodMax     = time.Hour
	WindowMin     = time.Second
)

// Errors of RunOnce and Preview, besides those of package storage.
var (
	// ErrPaused: nothing is deleted before Resume.
	ErrPaused = errors.New("sweeps are paused; resume them first")
)

// Store is what is swept. storage.Store has it.
type Store interface {
	Sweep(ctx context.Context, s storage.Sweep) (storage.Swept, error)
	Stats(ctx context.Context) (storage.Stats, error)
}

// Registry keeps leases and what paused sweeps. registry.Registry has it.
type Registry interface {
	leasejob.Registry
	Leases(ctx context.Context) (registry.Leases, error)
	Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error)
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
}

// Config is what New needs. What is not said to have a default is required.
type Config struct {
	Store    Store
	Registry Registry
	// Owner names this process in leases; random and its own.
	Owner string
	// Clock measures durations; it has to carry the monotonic clock. Instants
	// are those of the store and of the registry.
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Period is how long a shard is left alone once it was swept to its end.
	// PeriodDefault when 0.
	Period time.Duration
	// Window is in what time a backlog has to be gone: the shortest redelivery
	// window that matters. claim.WindowDefault when 0.
	Window time.Duration
	// ClaimRate is how many claims per second this server is asked, or grants; below 0: not
	// known. Nil: never known, and what expires between two sweeps is taken.
	ClaimRate func() float64
	// Busy reports whether traffic has no room to spare. It is asked before
	// every step. Nil: never.
	Busy func() bool
	// Logger is told what it meets. Discarded when nil.
	Logger *slog.Logger
}

func (c *Config) validate() error {
	var errs []error
	rejectIf := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	rejectIf(c.Store == nil, "Store is missing")
	rejectIf(c.Registry == nil, "Registry is missing")
	rejectIf(c.Clock == nil, "Clock is missing")
	rejectIf(c.Pause == nil, "Pause is missing")
	if err := registry.CheckLease(leaseName(0), c.Owner, leasejob.ShardTTL); err != nil {
		rejectIf(true, "Owner: %w", err)
	}
	if c.Period == 0 {
		c.Period = PeriodDefault
	}
	rejectIf(c.Period < PeriodMin || c.Period > PeriodMax, "Period is %v; it must be between %v and %v", c.Period, PeriodMin, PeriodMax)
	if c.Window == 0 {
		c.Window = claim.WindowDefault
	}
	rejectIf(c.Window < WindowMin, "Window is %v; it must be at least %v", c.Window, WindowMin)
	if c.ClaimRate == nil {
		c.ClaimRate = func() float64 { return -1 }
	}
	if c.Busy == nil {
		c.Busy = func() bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return errors.Join(errs...)
}

// Sweeper sweeps all shards of a store, turn by turn. It is safe for concurrent
// use.
type Sweeper struct {
	cfg      Config
	passLock chan struct{} // held by the one pass that goes on
	pace     pace          // belongs to whoever has the turn

	mu struct {
		sync.Mutex
		counters Counters
		seen     shardSnapshot
	}
}

// New checks the configuration and starts nothing.
func New(cfg Config) (*Sweeper, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("sweep: %w", err)
	}
	return &Sweeper{cfg: cfg, passLock: make(chan struct{}, 1)}, nil
}

// Run sweeps until ctx ends, or until the store is closed, which is an error.
func (s *Sweeper) Run(ctx context.Context) error {
	return leasejob.Run(ctx, s.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		done, err := s.pass(ctx, false)
		switch {
		case ctx.Err() != nil, errors.Is(err, storage.ErrClosed):
			return 0, err
		case err == nil && !done.Complete: // a shard has more to delete
			return 0, nil
		case err != nil && !errors.Is(err, ErrPaused):
			s.cfg.Logger.WarnContext(ctx, "sweep failed; will retry", "error", err)
		}
		return s.cfg.Period, nil
	})
}

// Once is what one pass did.
type Once struct {
	Looked, Deleted int64
	// Shards were swept by this pass; Held by another server meanwhile, which
	// goes on with them.
	Shards, Held int
	// Complete: nothing more is due in the shards that were swept.
	Complete bool
}

// RunOnce sweeps every shard from its head to its end, whenever it was swept last,
// and as fast as the steps go, unless traffic has no room to spare. It waits for a pass of Run
// that goes on. It fails with ErrPaused, storage.ErrClockSuspect, or what the store
// answered; then Once is what was done until then.
func (s *Sweeper) RunOnce(ctx context.Context) (Once, error) { return s.pass(ctx, true) }

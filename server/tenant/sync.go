package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// Timing of a Syncer, which polls Registry.Load to keep the server's cache of tenants and API keys
// current. A change must take effect within 5 s. At worst it is made just after a Load has read the
// registry, and waits for that Load and the next to finish. With the defaults, that is two
// LoadTimeouts, or 4 s.
const (
	// IntervalDefault is the time between the starts of two Loads.
	IntervalDefault = time.Second
	// IntervalMax still lets the revocation of an API key take effect within 5 s.
	IntervalMax = 2 * time.Second
	// LoadTimeout limits a Load. It doubles after each timeout, up to LoadTimeoutMax, because a
	// full Load of a large installation can take longer.
	LoadTimeout    = 2 * time.Second
	LoadTimeoutMax = time.Minute
	// jitter varies the interval by ±10 %, so that servers do not load at the same time.
	jitter = 0.2
	// AgeMaxMin is the smallest allowed SyncConfig.AgeMax. It keeps one slow or failed Load from
	// making the cache count as stale.
	AgeMaxMin = 10 * time.Second
	// blindMax is how long Loads may fail while the store works. It allows for several slow Loads.
	blindMax = 3 * LoadTimeoutMax
	// historyTimeout limits a check for a restore, because the check delays the next Load.
	historyTimeout = time.Second
	// invalidRowLogsMax limits the invalid rows that are logged per Load.
	invalidRowLogsMax = 10
)

// Errors of a Syncer.
var (
	// ErrNotLoaded means that no Load has succeeded yet.
	ErrNotLoaded = errors.New("tenants and keys are not loaded yet")
	// ErrStopped means that Run has returned.
	ErrStopped = errors.New("the tenant and key cache has stopped reloading")
)

// SyncConfig configures a Syncer. Registry, Directory and Clock are required.
type SyncConfig struct {
	Registry registry.Registry
	// Directory is the cache to update. It keeps its initial table until the first Load.
	Directory *Directory
	// Configured holds the tenants from the configuration file, which take precedence over the
	// registry. It may be nil, and is usually the Directory's initial table.
	Configured *Table
	// Interval is the time between the starts of two Loads, ±10 %. It defaults to IntervalDefault
	// and is at most IntervalMax.
	Interval time.Duration
	// AgeMax is the cache age beyond which Stale returns true. It is 0 for no limit, or at least
	// AgeMaxMin.
	AgeMax time.Duration
	// StoreUpFor returns how long this server has been able to write to the store. It may be nil.
	StoreUpFor func() time.Duration
	// Rand returns values in [0, 1) for jitter. Default: rand.Float64.
	Rand func() float64
	// OnChange receives each Load's result before requests see it. The result holds all rows if its
	// Full field is set, and otherwise changed and deleted rows, possibly repeated. After a
	// restore, OnChange is called twice with Full set, first with no rows. Calls are sequential and
	// block the cache update. OnChange must not modify its argument.
	OnChange func(*registry.Changes)
	// Logger receives invalid rows and failed Loads. It may be nil.
	Logger *slog.Logger
	// Clock must be monotonic.
	Clock func() time.Time
}

// Syncer keeps a Directory up to date by polling Registry.Load, and records when each API key was
// last used. Create one with NewSyncer. It is safe for concurrent use.
//
// A failed Load leaves the cache unchanged. Keys therefore keep working during a store outage, even
// if they are revoked meanwhile. AgeMax can limit that time. Without an outage, blindMax does.
//
// A Syncer detects a restore from a backup and drops the cached rows that the backup lacks. Key
// revocations and aliases are the exception: they stay in effect and are written back to the registry.
type Syncer struct {
	cfg       SyncConfig
	rows      *Rows
	createdAt time.Time
	wake      chan struct{}

	revocations  *revocations
	unreported   atomic.Pointer[checkpoint] // a lost change that has no finding yet
	latestLoss   atomic.Pointer[LostChange]
	writeBackDue chan struct{}

	loads, loadFailures, seenFailures, restores atomic.Int64

	failing    atomic.Bool // the latest Load failed
	undeclared undeclaredNames

	// asOf is when the last successful Load began, or nil.
	asOf atomic.Pointer[time.Time]

	mu struct {
		sync.Mutex
		running bool
		stopped bool
		next    *pendingLoad // nil unless a Refresh call is waiting

		catchUpAt time.Time // when CatchUp last started a Load, or will start the next
	}
	catchingUp atomic.Int64 // calls of CatchUp in progress

	// Only Run's loop uses these.
	timeout  time.Duration
	position position
	// needsReload forces a full Load, because the cache may have rows that the registry has lost.
	needsReload bool
	// unchecked is a change whose check failed. A reload repairs the cache, but only a later check
	// can report a restore.
	unchecked checkpoint
}

// NewSyncer checks the configuration and starts nothing.
func NewSyncer(cfg SyncConfig) (*Syncer, error) {
	var errs []error
	rejectIf := func(broken bool, text string) {
		if broken {
			errs = append(errs, errors.New(text))
		}
	}
	rejectIf(cfg.Registry == nil, "Registry is missing")
	rejectIf(cfg.Directory == nil, "Directory is missing")
	rejectIf(cfg.Clock == nil, "Clock is missing")
	rejectIf(cfg.Interval < 0 || cfg.Interval > IntervalMax, "Interval must be within 0-"+IntervalMax.String())
	rejectIf(cfg.AgeMax != 0 && cfg.AgeMax < AgeMaxMin, "AgeMax must be 0 or at least "+AgeMaxMin.String())
	rows, err := NewRows(cfg.Configured)
	if err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("tenant: %w", err)
	}
	cfg.Interval = cmp.Or(cfg.Interval, IntervalDefault)
	if cfg.Rand == nil {
		cfg.Rand = rand.Float64
	}
	if cfg.OnChange == nil {
		cfg.OnChange = func(*registry.Changes) {}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Syncer{
		cfg: cfg, rows: rows, createdAt: cfg.Clock(), wake: make(chan struct{}, 1), timeout: LoadTimeout,
		revocations: newRevocations(), writeBackDue: make(chan struct{}, 1),
	}, nil
}

// Run keeps the directory up to date until ctx ends. It can be called once.
func (s *Syncer) Run(ctx context.Context) error {
	s.mu.Lock()
	again := s.mu.running
	s.mu.running = true
	s.mu.Unlock()
	if again {
		return errors.New("tenant: Syncer.Run was already called")
	}
	var workers sync.WaitGroup
	workers.Go(func() { s.flushLastUsedLoop(ctx) })
	workers.Go(func() { s.writeBackLoop(ctx) })
	defer workers.Wait()
	defer s.stop()
	for ctx.Err() == nil {
		began := s.cfg.Clock()
		waiting := s.takeWaiters()
		waiting.finish(s.poll(ctx, began))
		s.repeatFailedCheck(ctx)
		interval := time.Duration(float64(s.cfg.Interval) * (1 - jitter/2 + jitter*s.cfg.Rand()))
		s.waitForNextLoad(ctx, interval-s.cfg.Clock().Sub(began))
	}
	return nil
}

// Ready returns ErrNotLoaded until a Load has succeeded. Later failures show only in Age, because
// the cache stays usable and the store has a separate health check.
func (s *Syncer) Ready() error {
	if s.asOf.Load() == nil {
		return ErrNotLoaded
	}
	return nil
}

// Age returns the time since the last successful Load began, or since NewSyncer if there was none.
func (s *Syncer) Age() time.Duration { return s.age(s.cfg.Clock()) }

func (s *Syncer) age(now time.Time) time.Duration {
	if asOf := s.asOf.Load(); asOf != nil {
		return now.Sub(*asOf)
	}
	return now.Sub(s.createdAt)
}

// Stale reports whether the cache is too old to trust its keys. During an outage only AgeMax counts,
// because a revoked key can then read nothing, and fail-open consumers need theirs. now must come
// from Clock.
func (s *Syncer) Stale(now time.Time) bool {
	age := s.age(now)
	if s.cfg.AgeMax > 0 && age > s.cfg.AgeMax {
		return true
	}
	return age > blindMax && s.cfg.StoreUpFor != nil && s.cfg.StoreUpFor() > blindMax
}

// SyncStats holds a Syncer's metrics.
type SyncStats struct {
	Loads, LoadFailures int64 // Loads includes the failures
	SeenFailures        int64 // failed writes of last-use times
	Restores            int64 // restores detected
	FaultyRows          int   // rows that are currently invalid
	Revision            registry.Revision
}

// Stats returns the counts.
func (s *Syncer) Stats() SyncStats {
	return SyncStats{
		Loads: s.loads.Load(), LoadFailures: s.loadFailures.Load(), SeenFailures: s.seenFailures.Load(), Restores: s.restores.Load(),
		FaultyRows: s.rows.Faulty(), Revision: s.rows.Revision(),
	}
}

func (s *Syncer) waitForNextLoad(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(max(0, d))
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-s.wake:
	}
}

// poll publishes the registry's changes. It checks only afterwards that they continue the cached
// history, so that the check delays no revocation.
func (s *Syncer) poll(ctx context.Context, began time.Time) error {
	if previous := s.position; !s.needsReload {
		if err := s.load(ctx, began); err != nil {
			return err
		}
		s.checkHistory(ctx, previous)
	}
	if s.needsReload {
		return s.load(ctx, began)
	}
	return nil
}

// load reads the registry's changes and publishes them.
func (s *Syncer) load(ctx context.Context, began time.Time) error {
	s.loads.Add(1)
	since := s.position.newest.revision
	if s.needsReload {
		since = 0
	}
	bounded, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	if _, err := s.loadSince(bounded, since, began); err != nil {
		s.recordLoadFailure(ctx, bounded, err)
		return err
	}
	if s.timeout = LoadTimeout; s.failing.Swap(false) {
		s.cfg.Logger.InfoContext(ctx, "tenants and keys are up to date again")
	}
	return nil
}

// First loads, publishes and returns all rows, for callers that need them before Run starts.
// Calling it is optional.
func (s *Syncer) First(ctx context.Context) (registry.Changes, error) {
	c, err := s.loadSince(ctx, 0, s.cfg.Clock())
	if err != nil {
		return registry.Changes{}, fmt.Errorf("load tenants and keys: %w", err)
	}
	s.loads.Add(1)
	return c, nil
}

// loadSince loads and publishes the changed rows. If the registry has changed, it then reads the
// restore marks, which are therefore at least as new as the position.
func (s *Syncer) loadSince(ctx context.Context, since registry.Revision, began time.Time) (registry.Changes, error) {
	c, next, err := s.position.load(ctx, s.cfg.Registry, since)
	if err != nil {
		return c, err
	}
	if next != s.position || s.needsReload || s.Ready() != nil {
		marks, err := ReadMarks(ctx, s.cfg.Registry)
		if err != nil {
			return c, err
		}
		s.rows.restore(marks.Restored(), marks.ids)
		if s.needsReload || c.Full && since > 0 { // the latter means that the revision went back
			s.cfg.OnChange(&registry.Changes{Full: true})
		}
		s.cfg.OnChange(&c)
	}
	s.position = next
	s.publish(ctx, &c)
	s.asOf.Store(&began)
	return c, nil
}

// publish merges loaded rows and swaps the new table into the Directory.
func (s *Syncer) publish(ctx context.Context, c *registry.Changes) {
	loaded := s.revocations.enforce(c)
	s.logInvalidRows(ctx, s.rows.Merge(&loaded.Changes))
	s.needsReload = loaded.reload
	if loaded.writeBack || s.unreported.Load() != nil {
		select {
		case s.writeBackDue <- struct{}{}:
		default: // already due
		}
	}
	if t := s.rows.Table(); t != s.cfg.Directory.Table() {
		s.cfg.Directory.Swap(t)
	}
}

func (s *Syncer) recordLoadFailure(ctx, bounded context.Context, err error) {
	if ctx.Err() != nil {
		return // shutting down
	}
	s.loadFailures.Add(1)
	if bounded.Err() != nil {
		s.timeout = min(2*s.timeout, LoadTimeoutMax)
	}
	if !s.failing.Swap(true) { // warn once per outage
		s.cfg.Logger.WarnContext(ctx, "cannot reload tenants and keys; using the cached copy",
			slog.String("cause", err.Error()))
	}
}

func (s *Syncer) logInvalidRows(ctx context.Context, errs []error) {
	for i, err := range errs {
		if i == invalidRowLogsMax {
			s.cfg.Logger.ErrorContext(ctx, "more stored rows are invalid", slog.Int("rows", len(errs)-i))
			return
		}
		s.cfg.Logger.ErrorContext(ctx, "ignoring an invalid stored row", slog.String("cause", err.Error()))
	}
}

package tenant

import (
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

// Bounds of a Syncer. With IntervalDefault and Loads that answer within
// LoadTimeout a change is in force at most 4 s after it was made: a Load that
// began just before it may take as long as the one that sees it.
const (
	// IntervalDefault lies between the beginnings of two Loads.
	IntervalDefault = time.Second
	// IntervalMax keeps revocation within 5 s.
	IntervalMax = 2 * time.Second
	// LoadTimeout is how long a Load may take. One that was cut off by it is
	// given twice as long the next time, up to LoadTimeoutMax: the first Load of
	// a large installation, or the one after a restore, returns every row.
	LoadTimeout    = 2 * time.Second
	LoadTimeoutMax = time.Minute
	// jitter is the part of the interval by which Loads of many servers are
	// spread, half of it to each side.
	jitter = 0.2
	// AgeMaxMin keeps a Load that fails, or takes its time, from refusing everybody.
	AgeMaxMin = 10 * time.Second
	// historyInterval lies between two looks whether the registry still has the
	// history that is known here. After a Load that failed, as all do while a store
	// is being restored, the next looks at once.
	historyInterval = 30 * time.Second
	// historyTimeout is how long such a look may take: with the Load before it and
	// the one behind, a change is in force within 5 s all the same.
	historyTimeout = time.Second
	// faultLinesMax bounds the log lines about faulty rows of one Load.
	faultLinesMax = 10
)

// Errors of a Syncer.
var (
	// ErrNotLoaded means that no Load has succeeded yet: nobody of the registry
	// is known.
	ErrNotLoaded = errors.New("tenants and keys are not loaded yet")
	// ErrStopped means that Run has ended, and nothing is refreshed any more.
	ErrStopped = errors.New("the tenant and key cache has stopped reloading")
)

// SyncConfig of a Syncer. Registry, Directory and Clock are required.
type SyncConfig struct {
	Registry registry.Registry
	// Directory is what the Syncer keeps up to date. Until the first Load it
	// answers from the table that it was made with.
	Directory *Directory
	// Configured are tenants beside those of the registry, before which they
	// go. nil is none. The Directory usually begins with the same table.
	Configured *Table
	// Interval lies between the beginnings of two Loads, give or take a tenth:
	// IntervalDefault when 0, at most IntervalMax.
	Interval time.Duration
	// AgeMax is how old the knowledge in force may become before Stale says so: at
	// least AgeMaxMin. 0: as old as it likes.
	AgeMax time.Duration
	// Rand returns numbers in [0, 1) to spread Loads by. math/rand when nil.
	Rand func() float64
	// OnChange is told what a Load returned, before requests meet it: only
	// changes, tombstones included and some perhaps again, or everything where
	// Full is set. A registry that has gone back is told in two calls, both Full:
	// nothing, of revision 0, and then what it has. It is called by one goroutine
	// and holds up the change meanwhile. It must not keep Changes for writing.
	OnChange func(*registry.Changes)
	// Logger is told of faulty rows and of Loads that fail. Nothing is logged
	// when nil.
	Logger *slog.Logger
	// Clock tells the time; it has to carry the monotonic clock.
	Clock func() time.Time
}

// Syncer keeps a Directory up to date with the registry and notes there when
// keys were last used. Make it with NewSyncer. It is safe for concurrent use.
//
// A Load that fails leaves the table as it is: keys keep working while the store
// is away, and a key that is revoked meanwhile keeps working with them. Age says
// how far that goes, and AgeMax bounds it.
//
// A registry that was restored from a backup is followed without a restart: what
// the backup does not have goes, also where so much was changed since that its
// revision is past the one that was known. Revocations are the exception: they stay
// in effect and are written back.
type Syncer struct {
	cfg         SyncConfig
	rows        *Rows
	createdAt   time.Time // this Syncer
	wake        chan struct{}
	lostChanges chan checkpoint // what restores took, for the findings

	revocations  *revocations
	writeBackDue chan struct{}

	loads, loadFailures, seenFailures, restores atomic.Int64

	// asOf is when the last Load that succeeded began; nil: none has.
	asOf atomic.Pointer[time.Time]

	mu struct {
		sync.Mutex
		running bool
		stopped bool
		next    *pendingLoad // of those who wait for the next Load; nil: nobody
	}

	// Only Run's loop uses these.
	timeout       time.Duration
	failing       bool
	notified      bool // OnChange was told of a first Load
	history       historyState
	marksRevision registry.Revision // of which the marks of restores are known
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
	if cfg.Interval == 0 {
		cfg.Interval = IntervalDefault
	}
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
		cfg: cfg, rows: rows, createdAt: cfg.Clock(), wake: make(chan struct{}, 1), lostChanges: make(chan checkpoint, lostChangesMax), timeout: LoadTimeout,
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
	workers.Go(func() { s.reportRestores(ctx) })
	workers.Go(func() { s.writeBackRevocations(ctx) })
	defer workers.Wait()
	defer s.stop()
	for ctx.Err() == nil {
		began := s.cfg.Clock()
		waiting := s.takeWaiters()
		err := s.load(ctx, began)
		waiting.finish(err)
		if err == nil {
			s.verifyHistory(ctx, began)
		}
		interval := time.Duration(float64(s.cfg.Interval) * (1 - jitter/2 + jitter*s.cfg.Rand()))
		s.waitForNextLoad(ctx, interval-s.cfg.Clock().Sub(began))
	}
	return nil
}

// Ready is nil once a Load has succeeded, and ErrNotLoaded before. What a
// failing registry means afterwards is for whoever watches Age: the table stays
// in force, and the store has a check of its own.
func (s *Syncer) Ready() error {
	if s.asOf.Load() == nil {
		return ErrNotLoaded
	}
	return nil
}

// Age is how old the knowledge in force is: the time since the last Load that
// succeeded began, or since NewSyncer where none has.
func (s *Syncer) Age() time.Duration { return s.age(s.cfg.Clock()) }

func (s *Syncer) age(now time.Time) time.Duration {
	if asOf := s.asOf.Load(); asOf != nil {
		return now.Sub(*asOf)
	}
	return now.Sub(s.createdAt)
}

// Stale reports whether what is in force at now, by Clock, is older than AgeMax.
func (s *Syncer) Stale(now time.Time) bool { return s.cfg.AgeMax > 0 && s.age(now) > s.cfg.AgeMax }

// SyncStats are counts since NewSyncer, and what is known now.
type SyncStats struct {
	Loads, LoadFailures int64 // Loads are all, those that failed included
	SeenFailures        int64 // notes of uses that the registry did not take
	Restores            int64 // that were noticed while it ran
	FaultyRows          int   // rows that are left out now
	Revision            registry.Revision
}

// Stats returns the counts.
func (s *Syncer) Stats() SyncStats {
	return SyncStats{
		Loads: s.loads.Load(), LoadFailures: s.loadFailures.Load(), SeenFailures: s.seenFailures.Load(), Restores: s.restores.Load(),
		FaultyRows: s.rows.Faulty(), Revision: s.rows.Revision(),
	}
}

// waitForNextLoad waits until the next Load is due or asked for.
func (s *Syncer) waitForNextLoad(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(max(0, d))
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-s.wake:
	}
}

// load asks what has changed and puts it in force.
func (s *Syncer) load(ctx context.Context, began time.Time) error {
	s.loads.Add(1)
	since := s.rows.Revision()
	if s.history.needsReload {
		since = 0
	}
	s.history.loadedSince = since
	bounded, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	c, marks, err := s.loadWithMarks(bounded, since)
	if err != nil {
		s.recordLoadFailure(ctx, bounded, err)
		return err
	}
	if s.timeout = LoadTimeout; s.failing {
		s.failing = false
		s.cfg.Logger.InfoContext(ctx, "tenants and keys are up to date again")
	}
	s.applyLoad(ctx, &c, marks, began)
	return nil
}

// loadWithMarks is load with the marks of restores, which are jobs; nil where nothing at
// all has changed since they were read. They are read behind the rows, and so not of
// before the revision that they are remembered with.
func (s *Syncer) loadWithMarks(ctx context.Context, since registry.Revision) (registry.Changes, *Marks, error) {
	c, err := load(ctx, s.cfg.Registry, since)
	if err != nil || !c.Full && c.Revision == s.marksRevision {
		return c, nil, err
	}
	marks, err := ReadMarks(ctx, s.cfg.Registry)
	return c, marks, err
}

// First loads everything and puts it in force, for who needs it before Run is
// called, and returns it. Run then goes on from there, and begins by itself where
// nobody has called First.
func (s *Syncer) First(ctx context.Context) (registry.Changes, error) {
	began := s.cfg.Clock()
	c, marks, err := s.loadWithMarks(ctx, 0)
	if err != nil {
		return registry.Changes{}, fmt.Errorf("load tenants and keys: %w", err)
	}
	s.loads.Add(1)
	s.applyLoad(ctx, &c, marks, began)
	return c, nil
}

func (s *Syncer) applyLoad(ctx context.Context, c *registry.Changes, marks *Marks, began time.Time) {
	if marks != nil {
		s.rows.Restore(marks.Restored())
		s.marksRevision = c.Revision
	}
	if wentBack := c.Full && s.history.loadedSince > 0; wentBack || s.history.needsReload {
		s.announceReset(ctx, wentBack, c.Revision)
	}
	s.publish(ctx, c)
	if c.Full {
		s.markVerified(began)
	}
	s.asOf.Store(&began)
}

// publish puts what was loaded in force.
func (s *Syncer) publish(ctx context.Context, c *registry.Changes) {
	before := s.rows.Revision()
	loaded := s.revocations.enforce(c)
	s.logInvalidRows(ctx, s.rows.Merge(&loaded.Changes))
	s.history.needsReload = s.history.needsReload || loaded.reload
	if loaded.writeBack {
		select {
		case s.writeBackDue <- struct{}{}:
		default: // already due
		}
	}
	if some := rowCount(c) > 0; some || c.Revision != before || !s.notified {
		s.notified, s.history.needsCheck = true, s.history.needsCheck || some
		s.cfg.OnChange(c)
	}
	if t := s.rows.Table(); t != s.cfg.Directory.Table() {
		s.cfg.Directory.Swap(t)
	}
}

func (s *Syncer) recordLoadFailure(ctx, bounded context.Context, err error) {
	if ctx.Err() != nil {
		return // Run ends
	}
	s.loadFailures.Add(1)
	s.history.needsCheck = true
	if bounded.Err() != nil {
		s.timeout = min(2*s.timeout, LoadTimeoutMax)
	}
	if !s.failing { // one line for each time that it begins
		s.failing = true
		s.cfg.Logger.WarnContext(ctx, "cannot reload tenants and keys; using the cached copy",
			slog.String("cause", err.Error()))
	}
}

func (s *Syncer) logInvalidRows(ctx context.Context, errs []error) {
	for i, err := range errs {
		if i == faultLinesMax {
			s.cfg.Logger.ErrorContext(ctx, "more stored rows are invalid", slog.Int("rows", len(errs)-i))
			return
		}
		s.cfg.Logger.ErrorContext(ctx, "ignoring an invalid stored row", slog.String("cause", err.Error()))
	}
}

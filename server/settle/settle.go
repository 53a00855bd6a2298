// Package settle settles a server's own journal of unprotected runs when the
// store answers again, and knows the findings that come of it.
//
// # What it may conclude
//
// An entry says that UNPROTECTED may have been answered, not that anybody acted
// on it (claim.MayHaveRun). So nothing is written to claims: an event that never
// ran must be granted when it comes again. What is left is to tell people. A
// client that knows that its effect finished says so by Reconcile, and wins: then
// the entry is found settled. Clients are given a while for that: see Grace.
//
// # Once, and bounded
//
// An outage makes a million entries, and nobody reads a million findings. They
// are counted for each file of the journal and consumer: at most one finding for
// each kind of doubt, with counts and a sample of events. Names of consumers are the
// callers': of a tenant's a hundred are counted apart, and those that come after them
// in a file together, under no name. The file is ended first, so that what is counted
// cannot change. Counts and findings are one
// registry.Change, whose ID follows from file and consumer and whose audit entry
// is its proof: a crash before the file is removed has it read again, and nothing
// is counted or raised twice. A run that was journaled in two files, because its
// client asked again, is counted in both.
package settle

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Bounds and their defaults.
const (
	// PeriodDefault is between looks at the journal.
	PeriodDefault = 10 * time.Second
	// GraceDefault is how old the youngest entry of a file is before the file is
	// settled: what clients reconcile themselves meanwhile raises nothing. A
	// journal that is half full does not wait.
	GraceDefault = 10 * time.Minute
	// RateDefault bounds how many keys are read per second.
	RateDefault = 1000
	// batchKeys is how many keys are read at once.
	batchKeys = 100
	// triesMax bounds how often one call is made before the file is left for the
	// next look; triesPause is between them, and grows.
	triesMax   = 5
	retryDelay = 200 * time.Millisecond
	// callTimeout bounds one call of the store.
	callTimeout = 10 * time.Second
)

// Store is what is read of claims.
type Store interface {
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
}

// Registry is where findings go.
type Registry interface {
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
}

// Config of a Settler. Journal, Store, Registry, Clock and Pause are required.
type Config struct {
	Journal  *journal.Journal
	Store    Store
	Registry Registry
	// Lenient reports whether a consumer's digests that share no scheme agree;
	// nil: they never do.
	Lenient func(tenant claim.TenantID, consumer string) bool
	// Clock tells how old entries are.
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Logger takes a line for each file, without event IDs. Nothing is logged when
	// nil.
	Logger *slog.Logger
	// Period, Grace and Rate are the documented defaults when 0.
	Period time.Duration
	Grace  time.Duration
	Rate   int
}

func (c *Config) validate() error {
	var errs []error
	rejectIf := func(invalid bool, text string) {
		if invalid {
			errs = append(errs, errors.New(text))
		}
	}
	rejectIf(c.Journal == nil, "Journal is missing")
	rejectIf(c.Store == nil, "Store is missing")
	rejectIf(c.Registry == nil, "Registry is missing")
	rejectIf(c.Clock == nil, "Clock is missing")
	rejectIf(c.Pause == nil, "Pause is missing")
	rejectIf(c.Period < 0 || c.Grace < 0 || c.Rate < 0, "Period, Grace and Rate must not be negative")
	if c.Period == 0 {
		c.Period = PeriodDefault
	}
	if c.Grace == 0 {
		c.Grace = GraceDefault
	}
	if c.Rate == 0 {
		c.Rate = RateDefault
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Lenient == nil {
		c.Lenient = func(claim.TenantID, string) bool { return false }
	}
	return errors.Join(errs...)
}

// Stats count since the process began.
type Stats struct {
	Files    int64 // settled and removed
	Settled  [claim.Settlements]int64
	Findings int64 // raised, or found to be raised before
	Failures int64 // looks that failed
}

// Settler is made with New. It is safe for concurrent use.
type Settler struct {
	cfg Config
	mu  struct {
		sync.Mutex
		stats Stats
	}
	runMu sync.Mutex // one file at a time
}

// New checks the configuration, all of it, and starts nothing.
func New(cfg Config) (*Settler, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("settle: %w", err)
	}
	return &Settler{cfg: cfg}, nil
}

// Stats never waits.
func (s *Settler) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.stats
}

// Run settles whatever is due until ctx ends. A look that fails is told and
// repeated after the period.
func (s *Settler) Run(ctx context.Context) error {
	for {
		if _, err := s.Once(ctx); err != nil && ctx.Err() == nil {
			s.count(func(n *Stats) { n.Failures++ })
			s.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "cannot reconcile the fail-open journal; will retry", slog.Any("error", err))
		}
		if err := s.cfg.Pause(ctx, s.cfg.Period); err != nil {
			return nil //nolint:nilerr // the context ended, which is how it is stopped
		}
	}
}

// Once settles and removes the files that are due, oldest first, and returns how
// many those were. A file that it fails in is settled again from its beginning.
func (s *Settler) Once(ctx context.Context) (files int, err error) {
	s.runMu.Lock()
	defer s.runMu.Unlock()
	for ctx.Err() == nil {
		f, err := s.nextFile()
		if err != nil || f == nil {
			return files, err
		}
		if err := s.reconcileFile(ctx, f); err != nil {
			return files, err
		}
		files++
	}
	return files, ctx.Err()
}

// nextFile returns the oldest file if it is due, ended; nil if it is not.
func (s *Settler) nextFile() (*journal.Front, error) {
	for range 2 {
		f, err := s.cfg.Journal.Front()
		if err != nil || f == nil || !s.due(f) {
			return nil, err
		}
		if f.Ended {
			return f, nil
		}
		if err := s.cfg.Journal.End(); err != nil {
			return nil, err
		}
	}
	return nil, errors.New("settle: a rotated journal file is still being written")
}

// due reports whether clients have had their time, or the journal needs room.
func (s *Settler) due(f *journal.Front) bool {
	if n := s.cfg.Journal.Stats(); n.Bytes > n.BytesMax/2 {
		return true
	}
	last := f.Records[len(f.Records)-1].Time
	return claim.FromTime(s.cfg.Clock()) >= last.Add(s.cfg.Grace)
}

// reconcileFile settles a file and removes it.
func (s *Settler) reconcileFile(ctx context.Context, f *journal.Front) error {
	t := tally(f.Records)
	if err := s.classifyRuns(ctx, t); err != nil {
		return err
	}
	findings, err := s.publish(ctx, f, t)
	if err != nil {
		return err
	}
	if err := s.cfg.Journal.Remove(f.Records[len(f.Records)-1].Cursor); err != nil {
		return err
	}
	sum := t.sum()
	s.count(func(n *Stats) {
		n.Files, n.Findings = n.Files+1, n.Findings+int64(findings)
		for k, v := range sum {
			n.Settled[k] += v
		}
	})
	s.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "reconciled a fail-open journal file", slog.Int("entries", len(f.Records)),
		slog.Int64("unchanged", sum[claim.RunUnchanged]), slog.Int64("unknown", sum[claim.RunUnknown]), slog.Int("findings", findings))
	return nil
}

func (s *Settler) count(edit func(*Stats)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	edit(&s.mu.stats)
}

// classifyRuns reads the keys and has the rules say what each run came to.
func (s *Settler) classifyRuns(ctx context.Context, t *fileTally) error {
	for from := 0; from < len(t.keys); from += batchKeys {
		keys := t.keys[from:min(from+batchKeys, len(t.keys))]
		var found []storage.Found
		err := s.withRetries(ctx, func(ctx context.Context) (err error) {
			if found, err = s.cfg.Store.Get(ctx, keys); err == nil {
				err = firstItemError(found, len(keys))
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("settle: read: %w", err)
		}
		for i := range keys {
			t.classify(keys[i], &found[i], s.cfg.Lenient(keys[i].Tenant, keys[i].Consumer))
		}
		if err := s.cfg.Pause(ctx, time.Duration(len(keys))*time.Second/time.Duration(s.cfg.Rate)); err != nil {
			return err
		}
	}
	return nil
}

// firstItemError returns the first error of an item: a file is settled as a whole.
func firstItemError(found []storage.Found, want int) error {
	if len(found) != want {
		return fmt.Errorf("the store returned %d results for %d keys", len(found), want)
	}
	for i := range found {
		if found[i].Err != nil {
			return found[i].Err
		}
	}
	return nil
}

// withRetries makes a call again while it fails for want of an answer.
func (s *Settler) withRetries(ctx context.Context, call func(context.Context) error) error {
	for try := 1; ; try++ {
		callCtx, cancel := context.WithTimeout(ctx, callTimeout)
		err := call(callCtx)
		cancel()
		if err == nil || try == triesMax || errors.Is(err, registry.ErrConflict) || errors.Is(err, registry.ErrInvalid) {
			return err
		}
		if pauseErr := s.cfg.Pause(ctx, time.Duration(try)*retryDelay); pauseErr != nil {
			return errors.Join(err, pauseErr)
		}
	}
}

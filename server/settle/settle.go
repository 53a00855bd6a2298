// Package settle reconciles a server's fail-open journal with the store after an outage, and raises
// findings for the unprotected runs that need an operator's attention.
//
// It never completes events. A journal entry does not prove that the handler ran, and an event that
// never ran must be granted on redelivery. Instead, clients have Config.Grace to report their
// outcomes through the Reconcile RPC. A run that is recorded that way raises no finding.
//
// An outage can produce millions of entries, so findings are aggregated. There is at most one per
// journal file, consumer and kind, with counts and sample events. If a retried claim was journaled
// in two files, its run is counted in both. Every run is also added to a complete list; see KindList.
//
// Reconciliation is idempotent. A file is rotated first, so its contents cannot change. Each
// consumer's results are one audited registry.Change, whose ID is derived from the file and the
// consumer. Reading the file again after a crash therefore raises nothing twice.
package settle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Defaults and limits.
const (
	// PeriodDefault is the interval between checks of the journal.
	PeriodDefault = 10 * time.Second
	// GraceDefault is how long after its last entry a file is reconciled, so that clients can
	// report their runs first. There is no grace period if the journal is over half full.
	GraceDefault = 10 * time.Minute
	// RateDefault bounds how many keys are read per second.
	RateDefault = 1000
	// batchKeys is how many keys are read at once.
	batchKeys = 100
	// A failed call is tried up to triesMax times, with a linear backoff of retryDelay.
	triesMax    = 5
	retryDelay  = 200 * time.Millisecond
	callTimeout = 10 * time.Second
)

// Store reads claim records.
type Store interface {
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
}

// Registry stores findings and audit entries.
type Registry interface {
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
	Findings(ctx context.Context, q registry.FindingQuery) (registry.FindingPage, error)
}

// Config configures a Settler. Journal, Store, Registry, Clock and Pause are required.
type Config struct {
	Journal  *journal.Journal
	Store    Store
	Registry Registry
	// Lenient reports whether a consumer accepts a claim whose digests cannot be compared with the
	// stored ones, because they use different hash schemes. Nil means that no consumer does.
	Lenient func(tenant claim.TenantID, consumer string) bool
	// Configured reports whether the configuration file defines a tenant. Nil means that it defines none.
	Configured func(claim.TenantID) bool
	// Unattended, if set, yields the journals of stopped servers, which are reconciled like Journal.
	Unattended iter.Seq2[*journal.Journal, error]
	// Final, if set, is how long Run tries to reconcile all of Journal once it is cancelled. The
	// journal's disk may not outlive the process.
	Final time.Duration
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Logger, if set, receives one line per file, without event IDs.
	Logger *slog.Logger
	// Zero selects PeriodDefault, GraceDefault and RateDefault.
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
	c.Period = cmp.Or(c.Period, PeriodDefault)
	c.Grace = cmp.Or(c.Grace, GraceDefault)
	c.Rate = cmp.Or(c.Rate, RateDefault)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Lenient == nil {
		c.Lenient = func(claim.TenantID, string) bool { return false }
	}
	if c.Configured == nil {
		c.Configured = func(claim.TenantID) bool { return false }
	}
	if c.Unattended == nil {
		c.Unattended = func(func(*journal.Journal, error) bool) {}
	}
	return errors.Join(errs...)
}

// Stats holds counters since the process started.
type Stats struct {
	Files    int64 // files reconciled and removed
	Settled  [claim.Settlements]int64
	Findings int64 // findings raised, including repeats after a retry
	Failures int64 // failed passes over the journal
}

// Settler reconciles one journal. It is safe for concurrent use.
type Settler struct {
	cfg Config
	mu  struct {
		sync.Mutex
		stats Stats
	}
	runMu sync.Mutex // serializes Once
}

// New validates cfg and returns a Settler. Call Run to start it.
func New(cfg Config) (*Settler, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("settle: %w", err)
	}
	return &Settler{cfg: cfg}, nil
}

// Stats returns the current counters.
func (s *Settler) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.stats
}

// Run calls Once every Period and ExpireLists every day until ctx is done, and logs their errors.
func (s *Settler) Run(ctx context.Context) error {
	defer s.finish(ctx)
	for expiryAt := s.cfg.Clock().Add(expiryDelay); ; {
		if now := s.cfg.Clock(); now.After(expiryAt) {
			expiryAt = now.Add(expiryPeriod)
			if err := s.ExpireLists(ctx); err != nil && ctx.Err() == nil {
				s.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "cannot delete old lists of unprotected runs; will retry", slog.Any("error", err))
			}
		}
		if _, err := s.Once(ctx); err != nil && ctx.Err() == nil {
			s.count(func(n *Stats) { n.Failures++ })
			s.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "cannot reconcile the fail-open journal; will retry", slog.Any("error", err))
		}
		if err := s.cfg.Pause(ctx, s.cfg.Period); err != nil {
			return nil // cancellation is a normal stop
		}
	}
}

// finish reconciles the whole journal without a grace period or a rate limit.
func (s *Settler) finish(ctx context.Context) {
	if s.cfg.Final == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.Final)
	defer cancel()
	s.runMu.Lock()
	defer s.runMu.Unlock()
	if _, err := s.reconcileJournal(ctx, pass{journal: s.cfg.Journal, urgent: true}); err != nil {
		s.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "stopping with unprotected runs in the journal; keep its directory until it is reconciled",
			slog.Uint64("entries", s.cfg.Journal.Stats().Entries), slog.Any("error", err))
	}
}

// Once reconciles and removes the files that are due, oldest first, and returns their number. After
// an error, the next call starts the failed file again.
func (s *Settler) Once(ctx context.Context) (files int, err error) {
	s.runMu.Lock()
	defer s.runMu.Unlock()
	files, err = s.reconcileJournal(ctx, pass{journal: s.cfg.Journal})
	for j, openErr := range s.cfg.Unattended {
		n, passErr := s.reconcileJournal(ctx, pass{journal: j}) // a nil journal is empty
		files, err = files+n, errors.Join(err, openErr, passErr)
	}
	return files, err
}

// pass is one reading of a journal.
type pass struct {
	journal *journal.Journal
	urgent  bool // every file is due, and reads are not paced
}

func (s *Settler) reconcileJournal(ctx context.Context, p pass) (files int, err error) {
	for ctx.Err() == nil {
		f, err := s.nextFile(p)
		if err != nil || f == nil {
			return files, err
		}
		if err := s.reconcileFile(ctx, p, f); err != nil {
			return files, err
		}
		files++
	}
	return files, ctx.Err()
}

// nextFile returns the oldest journal file if it is due, or nil. If that file is still being
// written, it rotates the journal first.
func (s *Settler) nextFile(p pass) (*journal.Front, error) {
	for range 2 {
		f, err := p.journal.Front()
		if err != nil || f == nil || !s.due(p, f) {
			return nil, err
		}
		if f.Ended {
			return f, nil
		}
		if err := p.journal.End(); err != nil {
			return nil, err
		}
	}
	return nil, errors.New("settle: a rotated journal file is still being written")
}

// due reports whether f's grace period is over or the journal is more than half full.
func (s *Settler) due(p pass, f *journal.Front) bool {
	if n := p.journal.Stats(); p.urgent || n.Bytes > n.BytesMax/2 {
		return true
	}
	last := f.Records[len(f.Records)-1].Time
	return claim.FromTime(s.cfg.Clock()) >= last.Add(s.cfg.Grace)
}

// reconcileFile raises the findings for f and removes it.
func (s *Settler) reconcileFile(ctx context.Context, p pass, f *journal.Front) error {
	t := tally(f.Records)
	if err := s.classifyRuns(ctx, p, t); err != nil {
		return err
	}
	if err := s.publishLists(ctx, f, t); err != nil {
		return err
	}
	findings, err := s.publish(ctx, f, t)
	if err != nil {
		return err
	}
	if err := p.journal.Remove(f.Records[len(f.Records)-1].Cursor); err != nil {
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

// classifyRuns reads the stored records at the configured rate, and classifies each run.
func (s *Settler) classifyRuns(ctx context.Context, p pass, t *fileTally) error {
	for keys := range slices.Chunk(t.keys, batchKeys) {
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
		if p.urgent {
			continue
		}
		if err := s.cfg.Pause(ctx, time.Duration(len(keys))*time.Second/time.Duration(s.cfg.Rate)); err != nil {
			return err
		}
	}
	return nil
}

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

// withRetries runs the function and retries its errors, except conflicts and validation errors.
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

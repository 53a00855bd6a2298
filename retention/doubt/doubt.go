// Package doubt is the lease monitor. A lease that lapses under HOLD, or in the last
// attempt that there may be, leaves its claim in doubt: nobody knows whether the
// effect happened, and somebody has to look. The monitor writes that down, so that
// such claims can be counted, listed and alerted on. No answer waits for it: what a
// claim gets follows from the record and the store's time alone.
//
// # Who watches what
//
// Every server has a Monitor. A shard is watched under a lease of the registry, for
// as long as its server lives. Two that watch one shard are wasteful and never
// wrong: the store asks again, for every record, whether it is still to be put in
// doubt, and a record that moved on meanwhile is left alone.
//
// # How it finds them
//
// In rounds, which are stores' steps from one instant to now: see rounds.go. The
// nearest begins with each look where the one before began, and so costs what lapsed
// in between; two others find what that one may miss, and all that is there when a
// shard is first watched.
//
// # What follows
//
// One finding for each consumer, for as long as it is open, counts its claims; a log
// line names each by a keyed hash; the webhook is told of each, at least once: see
// outbox.go. A finding and the webhook come behind: neither holds up the writing.
package doubt

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Bounds and defaults of Config.
const (
	PeriodDefault = time.Second
	PeriodMin     = 10 * time.Millisecond
	PeriodMax     = time.Minute
	// CapGrace is for how long a lease of the last attempt must have been over. Its
	// own attempt may renew it until then, by a resend; under HOLD nobody may.
	CapGrace = time.Minute
	// waitMax bounds the wait behind looks that failed; it doubles from Period.
	waitMax = 30 * time.Second
	// logAfter is how many looks in a row fail before that is worth a line: a store
	// that was just opened does not know its leases yet.
	logAfter = 3
)

// Store is what is watched. storage.Store has it.
type Store interface {
	Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error)
	Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error)
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
	Stats(ctx context.Context) (storage.Stats, error)
}

// Registry keeps leases, findings, and what the webhook is to be told.
// registry.Registry has it.
type Registry interface {
	leasejob.Registry
	Leases(ctx context.Context) (registry.Leases, error)
	Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error)
	Findings(ctx context.Context, q registry.FindingQuery) (registry.FindingPage, error)
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
}

// Courier delivers to the webhook. *webhook.Courier does.
type Courier interface {
	Offer(b webhook.Batch) bool
}

// Config is what New needs. What is not said to have a default is required.
type Config struct {
	Store    Store
	Registry Registry
	// Owner names this process in leases; random and its own.
	Owner string
	// Clock measures durations; it has to carry the monotonic clock. Instants are
	// the store's.
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Period is how often it looks. PeriodDefault when 0.
	Period time.Duration
	// Hash is what logs, and messages without event IDs, show of an event ID: keyed,
	// and the same on all servers.
	Hash func(eventID string) string
	// TenantName is how people call a tenant; "": it is not known.
	TenantName func(claim.TenantID) string
	// Courier tells the webhook. Nil: there is none. Whoever made it runs it.
	Courier Courier
	// EventIDs: messages hold event IDs, which may be about persons, and not only
	// their hashes.
	EventIDs bool
	// OnPut is told how many claims of a tenant were put in doubt. Nil: nobody is.
	OnPut func(tenant claim.TenantID, n int64)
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
	rejectIf(c.Hash == nil, "Hash is missing")
	rejectIf(c.TenantName == nil, "TenantName is missing")
	if err := registry.CheckLease(leaseName(0), c.Owner, leasejob.ShardTTL); err != nil {
		rejectIf(true, "Owner: %w", err)
	}
	if c.Period == 0 {
		c.Period = PeriodDefault
	}
	rejectIf(c.Period < PeriodMin || c.Period > PeriodMax, "Period is %v; it must be between %v and %v", c.Period, PeriodMin, PeriodMax)
	if c.OnPut == nil {
		c.OnPut = func(claim.TenantID, int64) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return errors.Join(errs...)
}

// Monitor puts claims in doubt. Counters may be called by anybody.
type Monitor struct {
	cfg  Config
	once sync.Once

	// What follows belongs to Run.
	shards     []*shardMonitor // by shard; nil: another's
	acquiredAt time.Time
	findings   findingWriter

	mu struct {
		sync.Mutex
		counters Counters
		lags     []lagSample
		finished []deliveryResult // by the courier, and not yet written down
	}
}

// New checks the configuration and starts nothing.
func New(cfg Config) (*Monitor, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("lease monitor: %w", err)
	}
	m := &Monitor{cfg: cfg}
	m.findings = findingWriter{registry: cfg.Registry, clock: cfg.Clock, pause: cfg.Pause, entries: map[findingKey]*cachedFinding{}}
	return m, nil
}

// Run watches until ctx ends, or until the store is closed, which is an error. It
// can be called once. Other failures are logged, and it looks again.
func (m *Monitor) Run(ctx context.Context) error {
	first := false
	m.once.Do(func() { first = true })
	if !first {
		return errors.New("lease monitor: Run was already called")
	}
	defer m.shutdown(ctx)
	fails := 0
	return leasejob.Run(ctx, m.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		switch err := m.scan(ctx); {
		case ctx.Err() != nil, errors.Is(err, storage.ErrClosed):
			return 0, err
		case err == nil:
			fails = 0
		default:
			if fails++; fails == logAfter { // and not again until a look succeeds
				m.cfg.Logger.WarnContext(ctx, "lease monitor pass failed; will retry", "error", err)
			}
		}
		return max(m.cfg.Period, backoff.Exponential(m.cfg.Period, waitMax, fails)), nil
	})
}

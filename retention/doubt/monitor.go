// Package doubt is the lease monitor. A claim is in doubt when its lease expires under the HOLD
// policy or on its last allowed attempt, because its side effect may or may not have happened. The
// monitor marks such records, so that operators can count, list and alert on them. Claim decisions
// do not wait for it, since they depend only on the record and store time.
//
// Every server has a Monitor. The records are divided into shards. A server takes charge of a shard
// by acquiring a lease on it in the registry, and scans it until the server stops. Two servers on
// one shard are harmless, because the store rechecks each record before marking it.
//
// Marked claims are logged with a keyed hash of the event ID. If the operator has configured a
// webhook, they are sent to it at least once, through an outbox in the registry. Marking continues
// even if calling the webhook fails. A Notifier serves the tenants' own webhooks, independently of
// the Monitor. A Tracker counts the claims that wait, for the metrics and one finding per consumer.
//
// The Monitor's frequent scans read only leases that expired in the last few minutes. It checks for
// older ones once a day.
//
// # Tenants' webhooks
//
// A claim that is resolved before its message is delivered is not sent. Status 429, 502, 503 or 504, or no
// response, slows all of the tenant's messages. After any other failure, the [Notifier] tries the next
// message. A restart can repeat messages.
//
// The server checks the host's addresses when the URL is set, and for every connection. Only a loopback
// host on the tenants' allow list may use http. The audit log records only the scheme and host of the URL.
// Purging a tenant deletes its webhook.
package doubt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Bounds and defaults of Config.
const (
	PeriodDefault = time.Second
	PeriodMin     = 10 * time.Millisecond
	PeriodMax     = time.Minute
	// CapGrace delays marking a claim as in doubt after the lease of its last allowed attempt
	// expires. During the delay, the attempt can renew the lease by resending its claim. There is
	// no delay under the HOLD policy, or while a step is open.
	CapGrace = time.Minute
	// waitMax limits the backoff after failed scans, which doubles from Period.
	waitMax = 30 * time.Second
	// logAfter is the number of consecutive failed scans that triggers a warning. The first
	// failures are expected, because a store that has just opened cannot yet list the claims with
	// expired leases.
	logAfter = 3
)

// Store is the part of storage.Store that a Monitor uses.
type Store interface {
	Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error)
	Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error)
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
	Stats(ctx context.Context) (storage.Stats, error)
}

// Registry is the part of registry.Registry that stores leases, findings and the outbox.
type Registry interface {
	leasejob.Registry
	Leases(ctx context.Context) (registry.Leases, error)
	registry.DocumentReader
	Findings(ctx context.Context, q registry.FindingQuery) (registry.FindingPage, error)
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
}

// Courier queues webhook messages for delivery. *webhook.Courier implements it.
type Courier interface {
	Offer(b webhook.Batch) bool
}

// Config configures a Monitor. Store, Registry, Owner, Clock, Pause, Hash and TenantName are
// required.
type Config struct {
	Store    Store
	Registry Registry
	// Owner identifies this process in leases and must be unique.
	Owner string
	// Clock measures durations and must be monotonic. Timestamps come from the store.
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Period is the delay between scans. Default: PeriodDefault.
	Period time.Duration
	// Hash hides event IDs in logs and messages. It must be keyed, and the same on all servers.
	Hash func(eventID string) string
	// TenantName returns a tenant's name, or "" if it is unknown.
	TenantName func(claim.TenantID) string
	// Courier is nil if there is no webhook. The caller must run it.
	Courier Courier
	// EventIDs adds plain event IDs and descriptions, which may be personal data, to webhook messages.
	EventIDs bool
	// OnPut, if set, is called after n claims of a tenant are marked as in doubt.
	OnPut func(tenant claim.TenantID, n int64)
	// Tracker, if set, keeps the in_doubt findings. The caller must run it.
	Tracker *Tracker
	// Logger may be nil.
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
	c.Period = cmp.Or(c.Period, PeriodDefault)
	rejectIf(c.Period < PeriodMin || c.Period > PeriodMax, "Period is %v; it must be between %v and %v", c.Period, PeriodMin, PeriodMax)
	if c.OnPut == nil {
		c.OnPut = func(claim.TenantID, int64) {}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return errors.Join(errs...)
}

// Monitor marks claims as in doubt. Counters is safe to call while Run is running.
type Monitor struct {
	cfg  Config
	once sync.Once

	// Only Run's goroutine uses these fields.
	shards     []*shardMonitor // nil for shards that this server does not hold
	acquiredAt time.Time
	findings   findingWriter

	mu struct {
		sync.Mutex
		counters Counters
		lags     []lagSample
		finished []deliveryResult // finished webhook deliveries that are still in the outbox
	}
}

// New checks the configuration and starts nothing.
func New(cfg Config) (*Monitor, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("lease monitor: %w", err)
	}
	m := &Monitor{cfg: cfg}
	m.findings = findingWriter{registry: cfg.Registry, clock: cfg.Clock, pause: cfg.Pause}
	return m, nil
}

// Run scans until ctx is done, and may be called only once. It returns an error if the store is
// closed, and retries other failures.
func (m *Monitor) Run(ctx context.Context) error {
	first := false
	m.once.Do(func() { first = true })
	if !first {
		return errors.New("lease monitor: Run was already called")
	}
	defer m.shutdown(ctx)
	failures := 0
	return leasejob.Run(ctx, m.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		switch err := m.scan(ctx); {
		case ctx.Err() != nil, errors.Is(err, storage.ErrClosed):
			return 0, err
		case err == nil:
			failures = 0
		default:
			if failures++; failures == logAfter { // warn once per outage
				m.cfg.Logger.WarnContext(ctx, "lease monitor pass failed; will retry", "error", err)
			}
		}
		return max(m.cfg.Period, backoff.Exponential(m.cfg.Period, waitMax, failures)), nil
	})
}

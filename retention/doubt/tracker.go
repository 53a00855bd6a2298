package doubt

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	trackerLease = "doubt-count"
	// trackerLeaseTTL is how long counting stops after a crash of the server that does it.
	trackerLeaseTTL = 15 * time.Second
	// trackerTick is how often a Tracker looks for work. Most ticks do no I/O.
	trackerTick = time.Second
	// countPeriod is the time between two counts of a tenant that has claims in doubt, and between
	// two reads or renewals of the lease.
	countPeriod = 5 * time.Second
	// A Tracker rests this many times as long as a round or an update of noticed tenants took, up to
	// restMax, so that it takes little from claims.
	roundRest  = 50
	noticeRest = 10
	restMax    = 30 * time.Second
	warnPeriod = 5 * time.Minute
)

// TrackerStore is the part of storage.Store that a Tracker uses.
type TrackerStore interface {
	Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error)
}

// TrackerConfig configures a Tracker. Only Logger is optional.
type TrackerConfig struct {
	Store    TrackerStore
	Registry Registry
	// Tenants returns the tenants whose claims count. It must be complete when Run is called.
	Tenants func() []claim.TenantID
	// Owner identifies this process in leases and must be unique.
	Owner string
	// Clock measures durations and must be monotonic.
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause  func(context.Context, time.Duration) error
	Logger *slog.Logger
}

// Tracker counts the claims in doubt, and keeps one finding open for each consumer that has any. It
// reads the stored state, so it does not matter how a claim came into doubt or left it.
//
// Every server runs one. The holder of a lease counts all tenants and saves the total with the
// lease, from which the others read it. Any server updates the findings of a tenant in which its own
// Monitor has just marked claims.
type Tracker struct {
	cfg TrackerConfig

	// Only Run's goroutine uses these fields.
	lease     *leasejob.Lease
	counts    tenantCounts // nil unless this server holds the lease
	syncedAt  time.Time    // when the lease was last read or renewed
	roundAt   time.Time    // when the next round is due
	noticesAt time.Time    // when noticed tenants may next be updated
	warnAt    time.Time    // when a failure may next be logged

	mu struct {
		sync.Mutex
		total   total
		clock   storeClock
		noticed map[claim.TenantID]time.Time // when the Monitor last marked a claim of the tenant
	}
}

// NewTracker returns a Tracker and starts nothing.
func NewTracker(cfg TrackerConfig) *Tracker {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	t := &Tracker{cfg: cfg, lease: leasejob.ShardLease(cfg.Registry, trackerLease, cfg.Owner)}
	t.lease.TTL = trackerLeaseTTL
	t.mu.clock.readAt = cfg.Clock()
	t.mu.noticed = map[claim.TenantID]time.Time{}
	return t
}

// Run counts until ctx is done, and may be called only once. It retries all failures.
func (t *Tracker) Run(ctx context.Context) error {
	err := leasejob.Run(ctx, t.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		err := t.tick(ctx)
		if err != nil && ctx.Err() == nil && !t.cfg.Clock().Before(t.warnAt) {
			t.warnAt = t.cfg.Clock().Add(warnPeriod)
			t.cfg.Logger.WarnContext(ctx, "cannot count the claims in doubt or update their findings; will retry", "error", err)
		}
		return trackerTick, nil
	})
	if t.counts != nil {
		if err := t.lease.Release(ctx); err != nil {
			t.cfg.Logger.WarnContext(ctx, "another server counts the claims in doubt when the lease expires", "error", err)
		}
	}
	return err
}

// Waiting returns the latest count without doing I/O.
func (t *Tracker) Waiting() Waiting {
	now := t.cfg.Clock()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.total.waiting(t.mu.clock, now)
}

// tick does the work that is due.
func (t *Tracker) tick(ctx context.Context) error {
	if err := t.keepLease(ctx); err != nil {
		return err
	}
	var err error
	switch began := t.cfg.Clock(); {
	case t.counts != nil && !began.Before(t.roundAt):
		err = t.round(ctx)
		t.roundAt = t.nextStart(began, countPeriod, roundRest, err)
	case len(t.noticedTenants()) > 0 && !began.Before(t.noticesAt):
		err = t.updateNoticed(ctx)
		t.noticesAt = t.nextStart(began, trackerTick, noticeRest, err)
	}
	return err
}

// nextStart returns when work that has just ended may start again.
func (t *Tracker) nextStart(began time.Time, period time.Duration, restFactor int, err error) time.Time {
	now := t.cfg.Clock()
	took := now.Sub(began)
	rest := max(period-took, min(time.Duration(restFactor)*took, restMax))
	if err != nil {
		rest = max(rest, countPeriod)
	}
	return now.Add(rest)
}

// round counts the tenants that are due, publishes the total and updates the findings. One tenant's
// failure does not stop the others.
func (t *Tracker) round(ctx context.Context) error {
	tenants := t.cfg.Tenants()
	open, listErr := t.readFindings(ctx, registry.Platform(), registry.FindingOpen, registry.FindingAssigned)
	if t.counts == nil {
		return listErr
	}
	flagged := slices.Concat(t.noticedTenants(), slices.Collect(maps.Keys(open)))
	var differing []claim.TenantID
	var countErr error
	for _, tenant := range t.counts.due(tenants, flagged, t.cfg.Clock()) {
		c, err := t.count(ctx, tenant)
		switch {
		case t.counts == nil, errors.Is(err, errLeaseUnknown), ctx.Err() != nil:
			return err
		case err != nil:
			countErr = err
		case len(findingChanges(tenant, open[tenant], c.consumers)) > 0:
			differing = append(differing, tenant)
		default:
			t.clearNotice(tenant, c.asOf)
		}
	}
	t.clearUnknownNotices(tenants)
	publishErr := t.publish(ctx, tenants)
	return errors.Join(listErr, countErr, publishErr, t.updateFindings(ctx, differing))
}

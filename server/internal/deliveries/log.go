// Package deliveries logs the claims that do not change a record: duplicates and other denied
// claims. It also lists recent problems, which are MISMATCH, TOO_OLD and IN_DOUBT decisions and
// takeovers.
//
// Each server counts claims in a bounded buffer. About once a second it flushes these counts,
// called deltas, by adding them to the totals in an activity.Store. Every write is a
// compare-and-set on one row per tenant, called the head row, so totals are exact across servers
// and retries. Size limits can drop entries. Query results report the latest drop in DroppedUntil.
//
// The oldest events are dropped first, and duplicates never displace problems. A shutdown while the store
// is unavailable loses the buffer, as a crash does. The counts of an expired record are usually deleted
// within a minute.
package deliveries

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/server/internal/flusher"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

const (
	flushInterval = time.Second
	// One flush stores up to flushDeltasMax deltas of up to flushTenantsMax tenants.
	flushDeltasMax  = 1000
	flushTenantsMax = 50
	// roundTimeout limits each flush, and each cleanup of expired entries.
	roundTimeout = 10 * time.Second

	// The flush at shutdown repeats until the buffer is empty, and writes several tenants at once.
	drainParallel = 4
	drainRetries  = 3
	drainBackoff  = 50 * time.Millisecond

	// Per-tenant limits on stored events with and without a problem.
	problemEventsMax = 10_000
	routineEventsMax = 50_000
)

// Records reads claim records. storage.Store implements it.
type Records interface {
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
}

// Config configures a Log. All fields are required.
type Config struct {
	Activity activity.Store
	Records  Records
	// Tenants lists the tenants to clean up.
	Tenants iter.Seq[claim.TenantID]
	// Writable is false for a tenant that is deleted or being deleted.
	Writable func(claim.TenantID) bool
	Clock    func() time.Time
	Logger   *slog.Logger
}

// Log counts deliveries in memory and adds the counts to the store. It is safe for
// concurrent use.
type Log struct {
	cfg       Config
	id        int64 // identifies this process's writes in a tenant's head row
	eventsMax [classes]int64
	buffer    buffer
	cleanups  schedule
}

// New returns a Log, which stores nothing until Run is called.
func New(cfg Config) *Log {
	return &Log{
		cfg: cfg, id: rand.Int64(), eventsMax: [classes]int64{problem: problemEventsMax, routine: routineEventsMax},
		buffer: buffer{tenants: map[claim.TenantID]*tenantBuffer{}},
	}
}

// Note counts a decided claim if it satisfies IsRepeat or took over an expired lease.
func (l *Log) Note(r *claim.Request, a *claim.Answer, now claim.Time) {
	if IsRepeat(a) || a.Decision == claim.Granted && a.Takeover == claim.LeaseLapsed {
		l.buffer.add(r, a, now)
	}
}

// IsRepeat reports whether a claim was denied because its event was, or may have been,
// claimed by another attempt.
func IsRepeat(a *claim.Answer) bool {
	switch a.Decision {
	case claim.Duplicate, claim.HeldByOther, claim.Mismatch, claim.Doubtful, claim.TooOld:
		return !a.OwnAttempt
	case claim.Undecided, claim.Granted, claim.Unprotected, claim.AttemptEnded, claim.Deferred:
	}
	return false
}

// Run stores counts and deletes expired entries until ctx is done, and then drains the buffer. Call
// it once.
func (l *Log) Run(ctx context.Context) error {
	flusher.Run(ctx, flusher.Config{
		Name: "delivery history", IntervalMin: flushInterval, IntervalMax: flushInterval + flushInterval/4,
		Flush: func(ctx context.Context) error { return errors.Join(l.flush(ctx, 1), l.cleanUp(ctx)) },
		Drain: l.drain, Logger: l.cfg.Logger,
	})
	return nil
}

// flush stores one batch of deltas for each of up to flushTenantsMax tenants.
func (l *Log) flush(ctx context.Context, parallel int) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	var group errgroup.Group
	group.SetLimit(parallel)
	for _, b := range l.buffer.take() {
		group.Go(func() error {
			err := l.store(ctx, b)
			if err == nil {
				l.buffer.done(b)
			}
			return err
		})
	}
	return group.Wait()
}

func (l *Log) drain(ctx context.Context) error {
	for failures := 0; !l.buffer.empty(); {
		err := l.flush(ctx, drainParallel)
		if err != nil {
			if failures++; failures > drainRetries || backoff.Sleep(ctx, drainBackoff) != nil {
				return err
			}
		} else if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

func (l *Log) now() claim.Time { return claim.FromTime(l.cfg.Clock()) }

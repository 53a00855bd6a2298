package arbiter

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A locked row stalls its whole batch, and a batch mixes tenants. The main lanes therefore wait only
// briefly for a lock. The items that met one are retried in a side lane, where they wait for the
// store's full lock timeout. Their tenant's later calls go straight to the side lanes for a while.
// Remembering the keys would not be enough, because the locks may move to other rows.

// quarantineTime is how long a tenant uses the side lanes after it last met a lock.
const quarantineTime = 10 * time.Second

// quarantine tracks the tenants that use the side lanes.
type quarantine struct {
	clock func() time.Duration
	// A server with one tenant has nobody to protect, so nothing here applies until a second one calls.
	firstTenant atomic.Pointer[claim.TenantID]
	manyTenants atomic.Bool
	occupied    atomic.Bool // until is not empty

	mu struct {
		sync.Mutex
		until map[claim.TenantID]time.Duration
	}
}

// observe notes a caller's tenant, and reports whether the server has had several.
func (q *quarantine) observe(tenant claim.TenantID) bool {
	if q.manyTenants.Load() {
		return true
	}
	if q.firstTenant.Load() == nil {
		q.firstTenant.CompareAndSwap(nil, new(tenant))
	}
	if *q.firstTenant.Load() == tenant {
		return false
	}
	q.manyTenants.Store(true)
	return true
}

func (q *quarantine) add(tenant claim.TenantID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.until == nil {
		q.mu.until = map[claim.TenantID]time.Duration{}
	}
	now := q.clock()
	if _, held := q.mu.until[tenant]; !held { // drop the tenants that never called again
		maps.DeleteFunc(q.mu.until, func(_ claim.TenantID, until time.Duration) bool { return until <= now })
	}
	q.mu.until[tenant] = now + quarantineTime
	q.occupied.Store(true)
}

func (q *quarantine) holds(tenant claim.TenantID) bool {
	if !q.occupied.Load() {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	until, held := q.mu.until[tenant]
	if held && until <= q.clock() {
		delete(q.mu.until, tenant)
		q.occupied.Store(len(q.mu.until) > 0)
		return false
	}
	return held
}

// addSide gives l a side lane. It has half the senders, so that calls that wait for locks leave
// connections for the others.
func (l *lane[Q, A]) addSide(cfg Config, q *quarantine, errOf func(*A) error) {
	cfg.Senders = max(1, cfg.Senders/2)
	l.side, l.quarantine, l.errOf = newLane(l.action, &cfg, l.fallbackErr, l.key, l.fail), q, errOf
}

// route is like wait, but chooses between l and its side lane. A call's first item decides, because a
// call belongs to one tenant.
func (l *lane[Q, A]) route(ctx context.Context, c *call[Q, A], reqs []Q, out []A) error {
	tenant := l.key(&reqs[0]).Tenant
	if l.side == nil || !l.quarantine.observe(tenant) {
		return l.wait(ctx, c, reqs, out)
	}
	to := l
	if l.quarantine.holds(tenant) {
		to = l.side
	}
	if err := to.wait(ctx, c, reqs, out); err != nil {
		return err
	}
	var locked []int
	for i := range out {
		if errors.Is(l.errOf(&out[i]), lockwait.ErrLocked) {
			locked = append(locked, i)
		}
	}
	if len(locked) == 0 {
		return nil
	}
	if l.quarantine.add(tenant); to == l {
		l.retryAside(ctx, reqs, out, locked)
	}
	return nil
}

// retryAside runs the items at the given indexes again in the side lane.
func (l *lane[Q, A]) retryAside(ctx context.Context, reqs []Q, out []A, indexes []int) {
	again := make([]Q, len(indexes))
	for n, i := range indexes {
		again[n] = reqs[i]
	}
	results := l.side.do(ctx, again)
	for n, i := range indexes {
		switch err := l.errOf(&results[n]); {
		case err == nil:
			out[i] = results[n]
		case !errors.Is(l.errOf(&out[i]), storage.ErrUnknown): // otherwise the first try may have been applied
			l.fail(&out[i], storage.KeySeen(err)) // someone is writing the key, so a claim must not fail open
		}
	}
}

// batchContext returns the context for the store calls of a sender's batch. Shortening the wait costs
// the store a statement, which a lone item saves: it holds back the next batch only for holdMax.
func (l *lane[Q, A]) batchContext(b *batch[Q, A]) context.Context {
	if l.side != nil && (len(b.items) > 1 || b.member != nil) && l.quarantine.manyTenants.Load() {
		return briefContext
	}
	return context.Background()
}

var briefContext = lockwait.Brief(context.Background())

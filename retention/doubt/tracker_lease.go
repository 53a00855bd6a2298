package doubt

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage/claim"
)

// errLeaseUnknown ends a Tracker's work early, because the store is probably unavailable.
var errLeaseUnknown = errors.New("check the lease for counting")

// keepLease reads the saved total, and acquires or renews the lease if no other server has it. It
// does nothing if it succeeded within countPeriod.
func (t *Tracker) keepLease(ctx context.Context) error {
	began := t.cfg.Clock()
	if began.Before(t.syncedAt.Add(countPeriod)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeCallTimeout)
	defer cancel()
	all, err := t.cfg.Registry.Leases(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", errLeaseUnknown, err)
	}
	stored := leasejob.ByShard(all.Leases, 1, func(int) string { return trackerLease })[0]
	t.adopt(stored.Cursor, storeClock{now: all.Now, readAt: t.cfg.Clock()})
	var state leasejob.State
	if !leasejob.HeldByOther(&stored, t.cfg.Owner, all.Now) {
		if state, err = t.lease.Acquire(ctx); err != nil {
			return fmt.Errorf("%w: %w", errLeaseUnknown, err)
		}
	}
	switch {
	case !state.Held:
		t.counts = nil
	case state.New || t.counts == nil:
		t.counts = tenantCounts{}
	}
	t.syncedAt = began
	return nil
}

// adopt replaces this server's total with a saved one. It keeps its own if there is none.
func (t *Tracker) adopt(saved []byte, clock storeClock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if sum, ok := decodeTotal(saved); ok {
		t.mu.total = sum
	}
	t.mu.clock = clock
}

// publish saves the total of the tenants' counts, and then reports it.
func (t *Tracker) publish(ctx context.Context, tenants []claim.TenantID) error {
	t.mu.Lock()
	previous, now := t.mu.total, t.mu.clock.at(t.cfg.Clock())
	t.mu.Unlock()
	sum := t.counts.total(tenants, previous, now)
	ctx, cancel := context.WithTimeout(ctx, storeCallTimeout)
	defer cancel()
	held, err := t.lease.Save(ctx, sum.encode())
	if err != nil {
		return err
	}
	if !held {
		t.counts = nil
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.total = sum
	return nil
}

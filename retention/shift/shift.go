// Package shift holds registry leases on shards of background work.
//
// Deprecated: Use package [leasejob], to which this package forwards.
package shift

import (
	"context"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// The duration of a shard lease, and how often to renew it.
const (
	LeaseTTL  = leasejob.ShardTTL
	SaveEvery = leasejob.ShardRenewInterval
)

// Registry stores leases.
type Registry interface{ leasejob.Registry }

// Applier applies registry changes.
type Applier interface{ leasejob.Applier }

// Shift is an acquired shard lease. It is not safe for concurrent use.
type Shift struct{ lease leasejob.Lease }

// Kept is the result of renewing a lease. It is [leasejob.State] with the field New renamed to
// Moved.
type Kept struct {
	Held, Moved bool
	Cursor      []byte
}

// Begin acquires a lease and returns its saved cursor. The Shift is nil if another
// server holds the lease.
func Begin(ctx context.Context, r Registry, name, owner string) (*Shift, []byte, error) {
	s := &Shift{*leasejob.ShardLease(r, name, owner)}
	state, err := s.lease.Acquire(ctx)
	if err != nil || !state.Held {
		return nil, nil, err
	}
	return s, state.Cursor, nil
}

// Prolong renews the lease.
func (s *Shift) Prolong(ctx context.Context) (Kept, error) {
	state, err := s.lease.Acquire(ctx)
	return Kept{Held: state.Held, Moved: state.New, Cursor: state.Cursor}, err
}

// Save calls [leasejob.Lease.Save].
func (s *Shift) Save(ctx context.Context, cursor []byte) (held bool, err error) {
	return s.lease.Save(ctx, cursor)
}

// End calls [leasejob.Lease.SaveAndRelease].
func (s *Shift) End(ctx context.Context, cursor []byte) error {
	return s.lease.SaveAndRelease(ctx, cursor)
}

// Sort calls [leasejob.ByShard].
func Sort(all []registry.Lease, n int, name func(shard int) string) []registry.Lease {
	return leasejob.ByShard(all, n, name)
}

// Taken calls [leasejob.HeldByOther].
func Taken(l *registry.Lease, owner string, now claim.Time) bool {
	return leasejob.HeldByOther(l, owner, now)
}

// First calls [leasejob.FirstShard].
func First(owner string, n int) int { return leasejob.FirstShard(owner, n) }

// Apply calls [leasejob.Apply].
func Apply(ctx context.Context, r Applier, pause func(context.Context, time.Duration) error, c registry.Change) (registry.Applied, error) {
	return leasejob.Apply(ctx, r, pause, c)
}

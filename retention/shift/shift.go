// Package shift is one server's time with one shard of background work, under a
// lease of the registry. It serves whoever goes through the shards of a store:
// who takes one over goes on from the cursor that the lease carries. Leases are a
// matter of economy: what is done under them is guarded by the store, and two that
// work on one shard are wasteful and never wrong.
package shift

import (
	"context"
	"fmt"
	"hash/fnv"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// LeaseTTL is how long other servers wait for one that has died.
	LeaseTTL = 30 * time.Second
	// SaveEvery is how often a shift is to be prolonged, with how far the shard is:
	// what a server that dies has to do again at the most.
	SaveEvery = 5 * time.Second
	// endMax bounds how long a lease is given back by somebody who has to end.
	endMax = 5 * time.Second
)

// Registry keeps leases. registry.Registry does.
type Registry interface {
	Lease(ctx context.Context, name, owner string, ttl time.Duration) (registry.Lease, bool, error)
	SaveCursor(ctx context.Context, name string, fence claim.Fence, cursor []byte) (bool, error)
	Unlease(ctx context.Context, name string, fence claim.Fence) error
}

// Shift is a shard while this server has its lease. It is not safe for concurrent
// use.
type Shift struct {
	registry    Registry
	name, owner string
	fence       claim.Fence
}

// Begin takes the lease of that name for owner, which is one process and no other.
// It returns nil where another has it, and the cursor where the work goes on.
func Begin(ctx context.Context, r Registry, name, owner string) (*Shift, []byte, error) {
	lease, held, err := r.Lease(ctx, name, owner, LeaseTTL)
	if err != nil {
		return nil, nil, fmt.Errorf("acquire the shard lease: %w", err)
	}
	if !held {
		return nil, nil, nil
	}
	return &Shift{registry: r, name: name, owner: owner, fence: lease.Fence}, lease.Cursor, nil
}

// Kept is what became of a shift.
type Kept struct {
	Held bool // it is this server's still
	// Moved: it was another's meanwhile, who went on until Cursor.
	Moved  bool
	Cursor []byte
}

// Prolong keeps the lease. Save what the work is at after it.
func (s *Shift) Prolong(ctx context.Context) (Kept, error) {
	lease, held, err := s.registry.Lease(ctx, s.name, s.owner, LeaseTTL)
	if err != nil {
		return Kept{}, fmt.Errorf("renew the shard lease: %w", err)
	}
	if !held || lease.Fence == s.fence {
		return Kept{Held: held}, nil
	}
	s.fence = lease.Fence
	return Kept{Held: true, Moved: true, Cursor: lease.Cursor}, nil
}

// Save stores where the work goes on. It reports false where the shard has become
// another server's.
func (s *Shift) Save(ctx context.Context, cursor []byte) (held bool, err error) {
	held, err = s.registry.SaveCursor(ctx, s.name, s.fence, cursor)
	if err != nil {
		return false, fmt.Errorf("save the shard's progress: %w", err)
	}
	return held, nil
}

// End saves and gives the lease back, also when ctx is over: the next one need not
// wait.
func (s *Shift) End(ctx context.Context, cursor []byte) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endMax)
	defer cancel()
	if _, err := s.Save(ctx, cursor); err != nil {
		return err
	}
	if err := s.registry.Unlease(ctx, s.name, s.fence); err != nil {
		return fmt.Errorf("release the shard lease: %w", err)
	}
	return nil
}

// Sort returns the leases of n shards, in their order: the zero Lease for one that
// nobody ever had.
func Sort(all []registry.Lease, n int, name func(shard int) string) []registry.Lease {
	byName := map[string]registry.Lease{}
	for _, l := range all {
		byName[l.Name] = l
	}
	leases := make([]registry.Lease, n)
	for i := range leases {
		leases[i] = byName[name(i)]
	}
	return leases
}

// Taken reports whether another server than owner has the lease at now.
func Taken(l *registry.Lease, owner string, now claim.Time) bool {
	return l.Owner != "" && l.Owner != owner && now < l.Until
}

// First is the shard of n that a server begins with: servers begin with different
// ones, and so do not queue for each.
func First(owner string, n int) int {
	h := fnv.New32a()
	_, _ = h.Write([]byte(owner)) // a hash never fails
	return int(h.Sum32()>>1) % max(n, 1)
}

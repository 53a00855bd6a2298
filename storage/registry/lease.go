package registry

import (
	"context"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Taken returns the lease after owner tries to acquire or renew it at now, and whether that
// succeeded. l is zero if the lease does not exist. Fences derive from the clock, so they keep
// increasing after a restore.
func (l Lease) Taken(name, owner string, ttl time.Duration, now claim.Time) (Lease, bool) {
	live := l.Owner != "" && now < l.Until
	if live && l.Owner != owner {
		return l, false
	}
	if !live {
		l.Fence = max(l.Fence+1, claim.Fence(now))
	}
	until := now.Add(ttl)
	if live { // a delayed renewal must not shorten the lease
		until = max(until, l.Until)
	}
	l.Name, l.Owner, l.Until = name, owner, until
	return l, true
}

// EndLeases releases every live lease and keeps its cursor. Call it after moving store time back,
// or a stopped server's leases would be extended by the size of the jump.
func EndLeases(ctx context.Context, r Registry) error {
	all, err := r.Leases(ctx)
	if err != nil {
		return err
	}
	for i := range all.Leases {
		if l := &all.Leases[i]; l.Until > all.Now {
			if err := r.Unlease(ctx, l.Name, l.Fence); err != nil {
				return err
			}
		}
	}
	return nil
}

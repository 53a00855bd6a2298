package registry

import (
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

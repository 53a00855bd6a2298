package leasejob

import (
	"hash/fnv"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A job that scans the whole store takes one lease per shard, which lasts ShardTTL. The job renews
// the lease and saves its progress every ShardRenewInterval, which limits the work that is repeated
// after a crash.
const (
	ShardTTL            = 30 * time.Second
	ShardRenewInterval  = 5 * time.Second
	shardReleaseTimeout = 5 * time.Second
)

// ShardLease returns a handle on a shard's lease, without acquiring it.
func ShardLease(r Registry, name, owner string) *Lease {
	return &Lease{Registry: r, Name: name, Owner: owner, TTL: ShardTTL, ReleaseTimeout: shardReleaseTimeout}
}

// ByShard picks the leases of shards 0 to n-1 from a list of leases, and returns them indexed by
// shard. A shard that was never leased gets the zero Lease.
func ByShard(all []registry.Lease, n int, name func(shard int) string) []registry.Lease {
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

// HeldByOther reports whether the lease is unexpired and held by a server other than the given
// owner.
func HeldByOther(l *registry.Lease, owner string, now claim.Time) bool {
	return l.Owner != "" && l.Owner != owner && now < l.Until
}

// FirstShard returns the shard, out of n, that the given server tries to lease first. Spreading the
// starting points keeps servers from competing for the same lease.
func FirstShard(owner string, n int) int {
	h := fnv.New32a()
	_, _ = h.Write([]byte(owner)) // never fails
	return int(h.Sum32()>>1) % max(n, 1)
}

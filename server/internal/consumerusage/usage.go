// Package consumerusage reports what each consumer of a tenant holds in the store. It counts live
// leases and claims in doubt itself, because package quota only estimates them, and merges small
// consumers.
package consumerusage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// tallyStepsMax bounds the store calls that count unfinished claims.
const tallyStepsMax = 1000

var errTooMany = errors.Join(storage.ErrUnavailable, errors.New("the tenant has too many unfinished claims to count"))

// Counts is what one or more consumers hold.
type Counts struct {
	Live, InDoubt int64
	// EventLeases is Live without the leases that the consumer loop holds for its own use.
	EventLeases int64
	// OldestInDoubt is how long the oldest claim has been in doubt, or 0.
	OldestInDoubt time.Duration
	// Keys and Bytes are 0 for a consumer that package quota does not count separately.
	Keys, Bytes int64
}

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	c.Live, c.InDoubt, c.Keys, c.Bytes = c.Live+other.Live, c.InDoubt+other.InDoubt, c.Keys+other.Keys, c.Bytes+other.Bytes
	c.EventLeases += other.EventLeases
	c.OldestInDoubt = max(c.OldestInDoubt, other.OldestInDoubt)
}

// Usage is a tenant's usage at one time. Callers share it and must not modify it.
type Usage struct {
	Consumers map[string]Counts
	Total     Counts
	// CountedAt is when Keys and Bytes were read. Before the tenant's first usage audit, it is 0 and
	// only Total has them.
	CountedAt claim.Time
}

// Sum adds up the consumers that the callback accepts.
func (u *Usage) Sum(include func(name string) bool) (sum Counts) {
	for name, c := range u.Consumers {
		if include(name) {
			sum.Add(c)
		}
	}
	return sum
}

// Ranked returns the consumers' names, first by claims in doubt and then by size.
func (u *Usage) Ranked() []string {
	return slices.SortedFunc(maps.Keys(u.Consumers), func(a, b string) int {
		x, y := u.Consumers[a], u.Consumers[b]
		return cmp.Or(cmp.Compare(y.InDoubt, x.InDoubt), cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(a, b))
	})
}

func (u *Usage) add(name string, c Counts) {
	sum := u.Consumers[name]
	sum.Add(c)
	u.Consumers[name] = sum
}

func read(ctx context.Context, store serialStore, quotas *quota.Quotas, id claim.TenantID) (*Usage, error) {
	u := &Usage{Consumers: map[string]Counts{}}
	if err := u.readUnfinished(ctx, store, id); err != nil {
		return nil, err
	}
	u.Total = u.Sum(func(string) bool { return true })
	if quotas == nil {
		return u, nil
	}
	stored, err := quotas.Read(ctx, id)
	if err != nil {
		return nil, err
	}
	u.Total.Keys, u.Total.Bytes = stored.Keys, stored.Bytes
	if stored.Report != nil {
		u.CountedAt = stored.Report.Began
		for _, c := range stored.Report.Consumers {
			u.add(c.Name, Counts{Keys: max(c.Keys, 0), Bytes: max(c.Bytes, 0)})
		}
	}
	return u, nil
}

// readUnfinished fails instead of stopping early, which would report no claims in doubt for some consumers.
func (u *Usage) readUnfinished(ctx context.Context, store serialStore, id claim.TenantID) error {
	step := storage.TenantStep{Tenant: id, Limit: storage.TenantStepMax, Unfinished: true}
	for range tallyStepsMax {
		tallied, err := store.tally(ctx, step)
		if err != nil {
			return err
		}
		for name, c := range tallied.Counts {
			u.add(name, Counts{Live: c.Live, EventLeases: c.Live - c.Bookkeeping, InDoubt: c.InDoubt})
		}
		for name, since := range tallied.InDoubtSince {
			u.add(name, Counts{OldestInDoubt: tallied.Now.Sub(since)})
		}
		if step.Cursor = tallied.Cursor; step.Cursor == nil {
			return nil
		}
	}
	return errTooMany
}

package consumerusage

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// A Usage is reused for reuseFactor times as long as it took to read, within these limits.
	reuseMin, reuseMax = 10 * time.Second, time.Minute
	reuseFactor        = 20
	// quickRead is the longest read that Current repeats at once.
	quickRead = 50 * time.Millisecond
)

// Cache reads the usage of tenants and reuses it for a short time. It is safe for concurrent use.
type Cache struct {
	store  serialStore
	quotas *quota.Quotas
	clock  func() time.Time

	mu      sync.Mutex
	entries map[claim.TenantID]entry
}

type entry struct {
	reading     chan struct{} // closed when the read ends; nil afterwards
	usage       *Usage
	from, until time.Time
	took        time.Duration
}

func (e entry) fresh(now time.Time) bool { return !now.Before(e.from) && now.Before(e.until) }

// NewCache returns an empty Cache. quotas is optional.
func NewCache(store storage.Store, quotas *quota.Quotas, clock func() time.Time) *Cache {
	return &Cache{store: serialStore{store, make(chan struct{}, 1)}, quotas: quotas, clock: clock, entries: map[claim.TenantID]entry{}}
}

// Usage returns a tenant's usage. Concurrent calls share one read. If that read fails, Usage returns
// the error and never an older result.
func (c *Cache) Usage(ctx context.Context, id claim.TenantID) (*Usage, error) {
	return c.get(ctx, id, func(entry, time.Time) bool { return true })
}

// Current is Usage for an operator who may have just resolved a claim, on any server. It reads a
// usage with claims in doubt again, unless the previous read was both slow and recent.
func (c *Cache) Current(ctx context.Context, id claim.TenantID) (*Usage, error) {
	c.mu.Lock()
	earlier := c.entries[id].usage
	c.mu.Unlock()
	return c.get(ctx, id, func(e entry, now time.Time) bool {
		costly := e.took > quickRead && now.Sub(e.from) < reuseFactor*e.took
		return e.usage != earlier || e.usage.Total.InDoubt == 0 || costly
	})
}

// get returns a fresh entry's usage if reusable accepts it, and otherwise reads it.
func (c *Cache) get(ctx context.Context, id claim.TenantID, reusable func(entry, time.Time) bool) (*Usage, error) {
	for {
		e, mine := c.lookUp(id, reusable)
		switch {
		case mine:
			return c.fill(ctx, id, e)
		case e.reading == nil:
			return e.usage, nil
		}
		select {
		case <-e.reading:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// lookUp returns an entry that is fresh or being read. If mine is true, the caller must fill it.
func (c *Cache) lookUp(id claim.TenantID, reusable func(entry, time.Time) bool) (e entry, mine bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.clock()
	if e = c.entries[id]; e.reading != nil || e.fresh(now) && reusable(e, now) {
		return e, false
	}
	maps.DeleteFunc(c.entries, func(_ claim.TenantID, e entry) bool { return e.reading == nil && !e.fresh(now) })
	c.entries[id] = entry{reading: make(chan struct{}), from: now}
	return c.entries[id], true
}

func (c *Cache) fill(ctx context.Context, id claim.TenantID, started entry) (*Usage, error) {
	var result entry // stays stale after an error
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.entries[id] = result
		close(started.reading)
	}()
	u, err := read(ctx, c.store, c.quotas, id)
	if err != nil {
		return nil, err
	}
	now := c.clock()
	took := now.Sub(started.from)
	result = entry{usage: u, from: now, until: now.Add(min(max(reuseFactor*took, reuseMin), reuseMax)), took: took}
	return u, nil
}

// serialStore makes one call at a time, because a SQL store has few connections for scans. Tenants
// take turns call by call, so a large one cannot hold up the others.
type serialStore struct {
	store storage.Store
	turn  chan struct{}
}

func (s serialStore) tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
		return s.store.Tally(ctx, step)
	case <-ctx.Done():
		return storage.Tallied{}, ctx.Err()
	}
}

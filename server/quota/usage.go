package quota

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A tenant's usage is kept as counters in the registry. The background job Census syncs each
// server's cached copy, and occasionally corrects the counters by counting the records (an
// "audit").

// ConsumersMax is how many consumers a report lists individually.
const ConsumersMax = 50

// Counts is storage.Counts with JSON field names.
type Counts struct {
	Keys      int64 `json:"keys"`
	Live      int64 `json:"live"`
	Lapsed    int64 `json:"lapsed"`
	InDoubt   int64 `json:"in_doubt"`
	Completed int64 `json:"completed"`
	Bytes     int64 `json:"bytes"`
	// Bookkeeping is as of the last count of unfinished claims, and is not stored.
	Bookkeeping int64 `json:"-"`
}

// EventLeases returns the live leases without those that the consumer loop holds for its own use.
func (c Counts) EventLeases() int64 { return max(c.Live-c.Bookkeeping, 0) }

func (c Counts) plus(o Counts) Counts { return Counts(storage.Counts(c).Plus(storage.Counts(o))) }

// Consumer is one consumer's line of a report.
type Consumer struct {
	Name string `json:"name"`
	Counts
}

// Report is a tenant's usage by consumer. It is a snapshot, so Began and Ended are equal: both are
// the time at which the stored counters were read.
type Report struct {
	Began claim.Time `json:"began_us"`
	Ended claim.Time `json:"ended_us"`
	Total Counts     `json:"total"`
	// Consumers are the largest by bytes. Rest is the sum of all others.
	Consumers []Consumer `json:"consumers,omitempty"`
	Rest      Counts     `json:"rest"`
}

// Usage is this server's current view of a tenant's usage.
type Usage struct {
	// Counts leave out expired records. Counts.Lapsed, the number of expired leases, is as of the
	// last audit.
	Counts
	// Report is nil until the tenant's first audit has finished.
	Report *Report
	// Age is how long ago the stored counters were read; 0 without a Report.
	Age time.Duration
	// RequestsPerSecond and ItemsPerSecond are the traffic that this process counted against the
	// tenant's rate limits, averaged over the last RateWindow.
	RequestsPerSecond, ItemsPerSecond float64
	// Limits are the limits passed to Quotas.Usage.
	Limits Limits
}

// Usage returns a tenant's cached usage, with l as its limits. It does no I/O, but prompts Census
// to refresh the cache within seconds.
func (q *Quotas) Usage(tenant claim.TenantID, l *Limits) Usage {
	e := q.entry(tenant)
	e.withLock(func() { e.mu.counters.wanted, e.mu.unfinished.wanted = true, true })
	return q.cached(e, l)
}

// Survey is Usage for a caller that polls every tenant. Census then reads all ledgers in one listing
// per polling interval, instead of reading and counting each tenant every few seconds.
func (q *Quotas) Survey(tenant claim.TenantID, l *Limits) Usage {
	q.surveyed.Store(true)
	e := q.entry(tenant)
	e.withLock(func() { e.mu.unfinished.surveyed = true })
	return q.cached(e, l)
}

// StoredBytes returns a tenant's cached size, and prompts no refresh.
func (q *Quotas) StoredBytes(tenant claim.TenantID) (n int64) {
	s := q.shard(tenant)
	s.mu.RLock()
	e := s.mu.entries[tenant] // creating an entry would make Census count a deleted tenant
	s.mu.RUnlock()
	if e != nil {
		e.withLock(func() { n = q.used(e, q.monotonic()).Bytes })
	}
	return n
}

func (q *Quotas) cached(e *entry, l *Limits) Usage {
	now := q.monotonic()
	e.mu.Lock()
	defer e.mu.Unlock()
	c := &e.mu.counters
	u := Usage{Counts: q.used(e, now), Limits: *l}
	if c.stored.Audited != 0 {
		u.Report, u.Age = report(c.byConsumer(q.storeTime(now)), e.mu.unfinished.consumers), now-c.read
		u.Report.Began, u.Report.Ended, u.Report.Total = q.storeTime(c.read), q.storeTime(c.read), u.Counts
	}
	u.RequestsPerSecond, u.ItemsPerSecond = e.mu.rates.perSecond(now)
	return u
}

// Refresh reads a tenant's stored counters and counts its unfinished claims, so that the next Usage
// is current. It skips the count if the previous one was both slow and recent. It does nothing if
// there is no Census.
func (q *Quotas) Refresh(ctx context.Context, tenant claim.TenantID) error {
	c := q.census.Load()
	if c == nil {
		return nil
	}
	if _, err := c.read(ctx, tenant); err != nil {
		return err
	}
	e, tooSoon := q.entry(tenant), false
	e.withLock(func() { u := &e.mu.unfinished; tooSoon = u.minInterval > tick && q.monotonic() < u.began+u.minInterval })
	if tooSoon {
		return nil
	}
	return c.countUnfinished(ctx, tenant)
}

// Read is Usage with the tenant's stored counters read anew. Unlike Refresh, it neither counts the
// unfinished claims nor prompts Census to.
func (q *Quotas) Read(ctx context.Context, tenant claim.TenantID) (Usage, error) {
	if c := q.census.Load(); c != nil {
		if _, err := c.read(ctx, tenant); err != nil {
			return Usage{}, err
		}
	}
	return q.cached(q.entry(tenant), &Limits{}), nil
}

// Recount asks for an urgent audit of a tenant, after many of its records have
// changed in a way that the counters do not see.
func (q *Quotas) Recount(tenant claim.TenantID) {
	e := q.entry(tenant)
	e.withLock(func() { e.mu.counters.pending.recount = true })
}

// used returns a tenant's current usage. The caller must hold e.mu.
func (q *Quotas) used(e *entry, now time.Duration) Counts {
	c := e.mu.counters.total(q.storeTime(now))
	c.Keys, c.Bytes = max(c.Keys, 0), max(c.Bytes, 0)
	c.Live, c.InDoubt = max(e.mu.unfinished.live(now), 0), e.mu.unfinished.inDoubt()
	c.Bookkeeping = e.mu.unfinished.base.Bookkeeping
	return c
}

// report merges two maps by consumer name: the usage counters and the counts of unfinished claims.
// It lists the largest consumers and sums up the others. It modifies the first map.
func report(lines, unfinished map[string]Counts) *Report {
	for name, c := range lines {
		c.InDoubt = 0 // replaced below by a more recent count
		lines[name] = c
	}
	for name, c := range unfinished {
		if _, named := lines[name]; !named && len(lines) >= ConsumersMax {
			name = others
		}
		lines[name] = lines[name].plus(c)
	}
	r := &Report{Rest: lines[others]}
	for _, name := range largest(lines) {
		switch c := lines[name]; {
		case c == Counts{}:
		case len(r.Consumers) < ConsumersMax:
			r.Consumers = append(r.Consumers, Consumer{Name: name, Counts: c})
		default:
			r.Rest = r.Rest.plus(c)
		}
	}
	return r
}

// largest returns the consumer names, most bytes first, without the catch-all entry.
func largest(lines map[string]Counts) []string {
	names := slices.SortedFunc(maps.Keys(lines), func(a, b string) int {
		return cmp.Or(cmp.Compare(lines[b].Bytes, lines[a].Bytes), cmp.Compare(a, b))
	})
	return slices.DeleteFunc(names, func(name string) bool { return name == others })
}

func deriveID(cause string, tenant claim.TenantID) registry.ID {
	sum := sha256.Sum256(fmt.Appendf(nil, "warifu/quota/%s/%d", cause, tenant))
	return registry.ID(sum[:16])
}

// Package quota tracks usage and enforces three kinds of per-tenant limit: rates of requests and
// batch items, a fair share of concurrent calls, and level quotas. Level quotas cap retained keys
// (records), stored bytes, live leases and claims in doubt.
//
// Complete, Extend, Release and Save calls are charged but always admitted, because rejecting them would
// cause duplicates. They can overdraw a rate limit by up to DebtMax.
//
// # Level quotas
//
// A tenant over a level quota must still get decisions that add no usage, such as DUPLICATE, and
// only the store knows which claims those are. [Quotas.Screen] therefore reads the claimed records
// first and rejects only the claims that would add usage. For a new event, a Bloom filter usually
// answers that read. Tenants within quota skip it; see [Quotas.Standing]. Claims in flight can
// overshoot a quota.
//
// Checking after the insert would be too late, because the record would already exist. The store's
// check for old events (claim.Request.InsertBefore) could block inserts, but it would not block
// takeovers, and its TOO_OLD decision would get a second meaning.
//
// # Counting usage
//
// Keys and bytes are counted per consumer and expiry time, so expired records stop counting without
// a sweep. Each server collects its own changes and merges them into the tenant's ledger, a
// registry row, every few seconds. A slow recount of the records, the audit, corrects the errors
// caused by crashes, resent requests, postponed expiries and operator actions.
//
// Live leases and claims in doubt are read from the store's index of unfinished claims. Between two
// reads, a server adds the changes that it has seen itself.
//
// [Census] does this I/O in the background. Counting on the claim path touches only memory.
//
// # Call order
//
// For each request, the server calls these methods of [Quotas]:
//
//	before reading the body    Pressed, Peek
//	after authentication       TakeRequest or ChargeRequest, then Enter
//	before the store call      TakeItems, ChargeItems, or TakeClaims and Screen
//	after the store call       NoteClaim or NoteTransition, then Slot.Leave
package quota

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Limits are a tenant's effective quotas. 0 means unlimited.
type Limits struct {
	Requests   int64 // per second
	Items      int64 // per second; each item of a batch counts as one
	LiveLeases int64
	Keys       int64 // retained records
	Bytes      int64 // stored bytes, as codec.RecordBytes counts them
	InDoubt    int64
}

// Resolve returns the limits in a tenant's registry row, with l supplying the defaults.
func (l Limits) Resolve(row registry.Limits) Limits {
	pick := func(own, otherwise int64) int64 {
		if own > 0 {
			return own
		}
		return max(otherwise, 0)
	}
	return Limits{
		Requests: pick(row.RequestsPerSecond, l.Requests), Items: pick(row.ItemsPerSecond, l.Items),
		LiveLeases: pick(row.LiveLeasesMax, l.LiveLeases), Keys: pick(row.KeysMax, l.Keys),
		Bytes: pick(row.BytesMax, l.Bytes), InDoubt: pick(row.InDoubtMax, l.InDoubt),
	}
}

// What identifies a kind of quota.
type What uint8

// The kinds of quota. Nothing is the zero value.
const (
	Nothing What = iota
	Requests
	Items
	LiveLeases
	Keys
	Bytes
	InDoubt
	Share // the fair share of concurrent calls, which is not set per tenant
	whatCount
)

var whatNames = [whatCount]string{"nothing", "requests", "items", "live_leases", "keys", "bytes", "in_doubt", "share"}

// String is the quota's name in metrics and findings: "live_leases".
func (w What) String() string {
	if w < whatCount {
		return whatNames[w]
	}
	return "unknown"
}

// Exceeded describes the quota that rejected a call or item. Nothing was applied. The zero value
// means that no quota was exceeded.
//
//nolint:errname // mostly used as a result value, not as an error
type Exceeded struct {
	What  What
	Limit int64 // per second for rates
	Used  int64 // current usage; 0 for rates
	// RetryAfter is exact for rate limits and an estimate otherwise. It has no jitter.
	RetryAfter time.Duration
}

// Over reports whether a quota was exceeded.
func (e Exceeded) Over() bool { return e.What != Nothing }

// Error returns the message for the client.
func (e Exceeded) Error() string {
	switch e.What {
	case Requests, Items:
		return fmt.Sprintf("rate limit of %d %s per second exceeded; nothing was applied; retry after retry_after", e.Limit, e.What)
	case LiveLeases:
		return fmt.Sprintf("quota exceeded: %d of %s; nothing was applied; complete or release some claims",
			e.Used, format.Plural(e.Limit, "live lease", "live leases"))
	case Keys:
		return fmt.Sprintf("quota exceeded: %d of %s; nothing was applied; raise the quota or shorten retention",
			e.Used, format.Plural(e.Limit, "retained key", "retained keys"))
	case Bytes:
		return fmt.Sprintf("quota exceeded: %d of %s; nothing was applied; raise the quota or store smaller results",
			e.Used, format.Plural(e.Limit, "stored byte", "stored bytes"))
	case InDoubt:
		return fmt.Sprintf("quota exceeded: %d of %s; nothing was applied; resolve some of them",
			e.Used, format.Plural(e.Limit, "event in doubt", "events in doubt"))
	case Share:
		return "the tenant has reached its limit of concurrent calls; nothing was applied; retry after retry_after"
	default:
		return "no quota is exceeded"
	}
}

// Config configures Quotas.
type Config struct {
	// Monotonic returns the time since an arbitrary start and never decreases. Required.
	Monotonic func() time.Duration
	// Share is the fraction of the server's limit on concurrent calls that one tenant may use under
	// contention. At the maximum of 1, a tenant may reach that limit, but cannot queue further
	// calls. Default: ShareDefault.
	Share float64
}

// Quotas enforces limits. It is safe for concurrent use. It keeps a tenant's ledger
// and unsaved changes in memory, both of bounded size.
type Quotas struct {
	monotonic  func() time.Duration
	fair       fairness
	rejectedAt atomic.Int64  // monotonic time of the last rate-limit rejection, or 0
	epoch      atomic.Int64  // the store's time when monotonic was 0; set by Census
	surveyed   atomic.Bool   // Survey was called since Census last polled
	claims     atomic.Int64  // calls of NoteClaim, which pace the audits
	newTenant  chan struct{} // signalled when a tenant gets an entry
	census     atomic.Pointer[Census]
	shards     [shardsMax]shard
}

// storeTime estimates the store's clock at a monotonic instant.
func (q *Quotas) storeTime(at time.Duration) claim.Time { return claim.Time(q.epoch.Load()).Add(at) }

// shardsMax is the number of locks that the tenant map is split across.
const shardsMax = 64

type shard struct {
	mu struct {
		sync.RWMutex
		entries map[claim.TenantID]*entry
	}
}

// entry is one tenant's quota state.
type entry struct {
	mu struct {
		sync.Mutex
		requests, items bucket
		rates           rates
		counters        counters
		unfinished      unfinished
	}
	running    int64        // calls in flight; guarded by fairness.mu
	rejectedAt atomic.Int64 // like Quotas.rejectedAt, for this tenant
}

// New returns Quotas with no recorded usage.
func New(cfg Config) (*Quotas, error) {
	var errs []error
	if cfg.Monotonic == nil {
		errs = append(errs, errors.New("the Monotonic clock is missing"))
	}
	cfg.Share = cmp.Or(cfg.Share, ShareDefault)
	if !(cfg.Share > 0 && cfg.Share <= 1) {
		errs = append(errs, fmt.Errorf("the Share is %v; it must be above 0 and at most 1", cfg.Share))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("quota: %w", err)
	}
	q := &Quotas{monotonic: cfg.Monotonic, fair: fairness{share: cfg.Share}, newTenant: make(chan struct{}, 1)}
	for i := range q.shards {
		q.shards[i].mu.entries = map[claim.TenantID]*entry{}
	}
	return q, nil
}

func (q *Quotas) shard(id claim.TenantID) *shard {
	// Tenant IDs count up from 1: the low bits spread them evenly.
	return &q.shards[uint64(id)%shardsMax] //nolint:gosec // only the low bits matter
}

// entry returns a tenant's state, creating it if necessary.
func (q *Quotas) entry(id claim.TenantID) *entry {
	s := q.shard(id)
	s.mu.RLock()
	e := s.mu.entries[id]
	s.mu.RUnlock()
	if e != nil {
		return e
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e = s.mu.entries[id]; e == nil {
		e = &entry{}
		s.mu.entries[id] = e
		select {
		case q.newTenant <- struct{}{}:
		default: // already signalled
		}
	}
	return e
}

func (q *Quotas) entries() map[claim.TenantID]*entry {
	all := map[claim.TenantID]*entry{}
	for i := range q.shards {
		s := &q.shards[i]
		s.mu.RLock()
		maps.Copy(all, s.mu.entries)
		s.mu.RUnlock()
	}
	return all
}

func (e *entry) withLock(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f()
}

// Keep drops the state of all tenants except these. A dropped tenant that calls again starts with
// full token buckets.
func (q *Quotas) Keep(tenants []Tenant) {
	known := make(map[claim.TenantID]struct{}, len(tenants))
	for i := range tenants {
		known[tenants[i].ID] = struct{}{}
	}
	for i := range q.shards {
		s := &q.shards[i]
		s.mu.Lock()
		for id := range s.mu.entries {
			if _, ok := known[id]; !ok {
				delete(s.mu.entries, id)
			}
		}
		s.mu.Unlock()
	}
}

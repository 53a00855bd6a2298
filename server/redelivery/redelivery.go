// Package redelivery measures how late events come again: at each DUPLICATE the
// time since the first claim, at each TOO_OLD how far beyond the horizon it is. So
// a window that somebody declared can be held against what really happens.
//
// # What is counted
//
// A duplicate of another attempt. One of the record's own attempt is a client that
// sends again what it had no answer to, and says nothing of the upstream. Neither
// is IN_PROGRESS counted, which one delivery may be told many times while it
// waits, nor MISMATCH, which is another event. Grants cost nothing.
//
// Declared consumers are measured each. Those that are not share their tenant's
// default policy, and one histogram: their names are the callers', who may make as
// many as they like.
//
// # One policy
//
// A histogram belongs to a window and a retention. With another policy it begins
// anew: what was too late for the one may be in time for the other.
//
// # Over servers and restarts
//
// Each server counts in memory, and adds what is new to rows of the registry every
// Interval and at its end: a Job for each sheet of SheetConsumersMax consumers. Who
// finds that another server wrote meanwhile reads again and adds anew. What a
// server has counted and not yet added is lost when it is killed, and what was
// sent with an answer that never came is not sent again: a lost count is better
// than one made twice, and neither changes what is remembered.
package redelivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Bounds of a Meter and their defaults.
const (
	// SeriesMax is how many consumers a process measures. Those that come when
	// there are as many are not measured, and that is counted.
	SeriesMax = 4096
	// IntervalDefault is between two additions to the registry; a fifth of it is
	// jitter.
	IntervalDefault = 5 * time.Minute

	callTimeout = 15 * time.Second
	triesMax    = 4 // of one addition
	retryDelay  = 50 * time.Millisecond
	pagesMax    = 200 // of one tenant's rows
)

// Registry is what a Meter needs of registry.Registry.
type Registry interface {
	Apply(ctx context.Context, c registry.Change) (registry.Applied, error)
	Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error)
	Findings(ctx context.Context, q registry.FindingQuery) (registry.FindingPage, error)
}

// Config configures a Meter. Clock is required; other zero values are the
// documented defaults.
type Config struct {
	// Clock dates what is measured. Ages are the store's.
	Clock func() time.Time
	// Registry shares what is measured with other servers, and keeps it over
	// restarts. Without one it is this process's alone.
	Registry Registry
	// Lives reports whether a tenant is there and not being deleted: nothing is
	// stored of others. Required with a Registry.
	Lives func(claim.TenantID) bool
	// Interval is between two additions. IntervalDefault when 0.
	Interval time.Duration
	// Rand draws from [0, 1), for jitter. Required with a Registry.
	Rand func() float64
	// Logger is told of what fails; nil: nobody is.
	Logger *slog.Logger
}

// Meter measures. It is safe for concurrent use.
type Meter struct {
	cfg Config
	// table is replaced as a whole, so that readers take no lock: what is measured
	// changes when a consumer is met for the first time.
	table atomic.Pointer[table]
	// byPolicy is the way to a series in one step, where two names would be compared.
	// It may miss what the table has, and is emptied now and then.
	byPolicy atomic.Pointer[map[*claim.Policy]*series]
	writeMu  sync.Mutex
	once     sync.Once
	stats    struct{ late, tooOld, unmeasured, additions, failures, findings, evicted atomic.Int64 }
}

// table is what is measured. It is immutable. By tenant and then by name, because
// the runtime is quickest with keys that are one number or one string.
type table map[claim.TenantID]map[string]*series

func (t table) find(key seriesKey) *series { return t[key.tenant][key.consumer] }

func (t table) size() (n int) {
	for _, all := range t {
		n += len(all)
	}
	return n
}

// with is a copy that has s as well.
func (t table) with(key seriesKey, s *series) *table {
	next := maps.Clone(t)
	if next[key.tenant] = maps.Clone(t[key.tenant]); next[key.tenant] == nil {
		next[key.tenant] = map[string]*series{}
	}
	next[key.tenant][key.consumer] = s
	return &next
}

// Stats are counters for metrics, of this process.
type Stats struct {
	Consumers  int   // that are measured now
	Late       int64 // duplicates that came after their window
	TooOld     int64
	Unmeasured int64 // duplicates and TOO_OLD of consumers beyond SeriesMax
	Additions  int64 // to rows of tenants
	Failures   int64 // additions, findings and readings that failed; counts were lost with some
	Findings   int64 // that were raised, or raised again
	Evicted    int64 // consumers that left a full sheet for others
}

// New checks the configuration and starts nothing: a Meter measures without Run.
func New(cfg Config) (*Meter, error) {
	var errs []error
	failIf := func(invalid bool, text string) {
		if invalid {
			errs = append(errs, errors.New(text))
		}
	}
	failIf(cfg.Clock == nil, "Clock is missing")
	failIf(cfg.Registry != nil && cfg.Lives == nil, "Lives is missing")
	failIf(cfg.Registry != nil && cfg.Rand == nil, "Rand is missing")
	failIf(cfg.Interval < 0, "Interval is negative")
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("redelivery: %w", err)
	}
	cfg.Interval = cmp.Or(cfg.Interval, IntervalDefault)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	m := &Meter{cfg: cfg}
	m.table.Store(&table{})
	m.byPolicy.Store(&map[*claim.Policy]*series{})
	return m, nil
}

// Stats returns the counters.
func (m *Meter) Stats() Stats {
	return Stats{
		Consumers: m.table.Load().size(), Late: m.stats.late.Load(), TooOld: m.stats.tooOld.Load(),
		Unmeasured: m.stats.unmeasured.Load(), Additions: m.stats.additions.Load(), Failures: m.stats.failures.Load(),
		Findings: m.stats.findings.Load(), Evicted: m.stats.evicted.Load(),
	}
}

// Of is whose event came late.
type Of struct {
	Tenant claim.TenantID
	// Consumer is empty for all that are not declared.
	Consumer string
	// Policy is the one in force. It must not change: whoever comes with the same
	// pointer again has the same policy.
	Policy *claim.Policy
}

// matches reports whether s is where events of this tenant and policy are counted.
func (source *Of) matches(s *series) bool {
	return s != nil && s.window == source.Policy.Window && s.retention == source.Policy.Retention
}

// Duplicate counts a duplicate that came age after the first claim of its key's
// life. It does not allocate for consumers that are known.
func (m *Meter) Duplicate(source *Of, age time.Duration) {
	s := m.series(source)
	if s == nil {
		return
	}
	s.ages.observe(age)
	if age > s.window {
		s.late.Add(1)
		m.stats.late.Add(1)
	}
}

// TooOld counts a claim that was TOO_OLD, by how far its event is beyond the
// horizon that the retention alone makes. A negative one is due to what the
// retention was before, or to a restore, for which no window is to blame.
func (m *Meter) TooOld(source *Of, beyond time.Duration) {
	m.stats.tooOld.Add(1)
	s := m.series(source)
	switch {
	case s == nil:
	case beyond < 0:
		s.gaps.Add(1)
	default:
		s.tooOld.observe(beyond)
	}
}

// series is where to count; nil where there are too many. Tenants may share a
// policy.
func (m *Meter) series(source *Of) *series {
	if s := (*m.byPolicy.Load())[source.Policy]; s != nil && s.tenant == source.Tenant {
		return s
	}
	return m.findOrCreate(source)
}

// findOrCreate finds the series of a consumer by name, and makes one where it was not met
// before, or has another policy now. What the old one has and was not added to the
// registry is lost.
func (m *Meter) findOrCreate(source *Of) *series {
	n := seriesKey{source.Tenant, source.Consumer}
	if s := m.table.Load().find(n); source.matches(s) && !m.canCache(source) {
		return s
	}
	m.writeMu.Lock()
	defer m.writeMu.Unlock()
	current := m.table.Load()
	s := current.find(n)
	if s == nil && current.size() >= SeriesMax {
		m.stats.unmeasured.Add(1)
		return nil
	}
	if !source.matches(s) {
		n.consumer = strings.Clone(n.consumer) // what it is cut from is a message
		s = &series{tenant: source.Tenant, window: source.Policy.Window, retention: source.Policy.Retention, since: claim.FromTime(m.cfg.Clock())}
		m.table.Store(current.with(n, s))
	}
	if m.canCache(source) {
		cache := maps.Clone(*m.byPolicy.Load())
		cache[source.Policy] = s
		m.byPolicy.Store(&cache)
	}
	return s
}

// canCache reports whether a policy may lead to a series at once: it is not
// another tenant's as well, and there is room.
func (m *Meter) canCache(source *Of) bool {
	cache := *m.byPolicy.Load()
	return cache[source.Policy] == nil && len(cache) < SeriesMax
}

// dropDeletedTenants takes the series of tenants that are gone out of the table.
func (m *Meter) dropDeletedTenants() {
	m.writeMu.Lock()
	defer m.writeMu.Unlock()
	next := maps.Clone(*m.table.Load())
	maps.DeleteFunc(next, func(id claim.TenantID, _ map[string]*series) bool { return !m.cfg.Lives(id) })
	m.table.Store(&next)
	m.byPolicy.Store(&map[*claim.Policy]*series{})
}

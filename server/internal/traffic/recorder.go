// Package traffic stores claim counts by tenant, consumer and decision.
//
// Recorder.Add counts in memory. Every two seconds, Recorder.Run flushes: it moves those counts to
// a backlog and adds part of the backlog to the store. All servers add to the same rows, one per
// tenant, resolution (tier) and time interval (step), so a report reads one row per step. The rows
// of the pseudo-tenant activity.Installation cover all tenants, and break the counts down by tenant
// instead of by consumer.
//
// Claims of consumers or tenants that a step does not name share one row, so totals stay exact. Old steps
// are deleted as new ones are added, so an idle installation keeps them for longer.
package traffic

import (
	"crypto/rand"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// Limits on the consumer names that Add tracks between two flushes.
const (
	shardCount          = 16
	shardCellsMax       = 8192 // counters per shard; undeclared consumers may use half
	tenantUndeclaredMax = 200
)

// Config holds the dependencies of a Recorder. Each is required unless marked.
type Config struct {
	Store     activity.Store
	Directory *tenant.Directory
	Clock     func() time.Time
	Logger    *slog.Logger
	// StoredBytes returns a tenant's current size without I/O. It is optional.
	StoredBytes func(claim.TenantID) int64
}

// Recorder counts claims in memory and adds the counts to the store. It is safe for
// concurrent use.
type Recorder struct {
	cfg    Config
	writer string // identifies this process in the store, so that a retried flush counts once
	shards [shardCount]shard

	// Only Run uses these.
	backlog backlog
	pruning pruneRound
	ticks   int
	peaks   map[string]int64 // the bytes that this server last stored, by usage row
}

// cell identifies the counts of one consumer in one minute.
type cell struct {
	tenant claim.TenantID
	minute minute
	name   string
}

// minute is a time in minutes since the Unix epoch.
type minute int64

func minuteOf(t claim.Time) minute { return minute(t / claim.Time(time.Minute/time.Microsecond)) }

func (m minute) start() time.Time { return time.Unix(int64(m)*60, 0) }

type shard struct {
	mu         sync.Mutex
	cells      map[cell]*Counts
	undeclared map[claim.TenantID]int
	_          [40]byte // one shard per cache line
}

// New returns a Recorder. It stores nothing until Run.
func New(cfg Config) *Recorder {
	return &Recorder{cfg: cfg, writer: rand.Text()[:12], pruning: pruneRound{wait: pruneFirstTicks}}
}

// Add counts n claims. The consumer is empty if a claim named no valid one.
// The caller may reuse the name's memory after the call.
func (r *Recorder) Add(id claim.TenantID, consumer string, d claim.Decision, n int, now claim.Time) {
	if n <= 0 {
		return
	}
	key := cell{id, minuteOf(now), consumer}
	s := &r.shards[id&(shardCount-1)]
	s.mu.Lock()
	counts := s.cells[key]
	if counts == nil {
		counts = s.insert(key, r.declared(id, consumer))
	}
	counts[d] += int64(n)
	s.mu.Unlock()
}

// AddReconciled counts n unprotected runs that a client reported after an outage. They are not
// claims, so they appear only in the result of Recorder.FailOpen.
func (r *Recorder) AddReconciled(n int, now claim.Time) {
	r.Add(activity.Installation, reconciledName, claim.Unprotected, n, now)
}

// reconciledName is the name under which AddReconciled counts, in the rows of
// activity.Installation. The other names there are tenant IDs.
const reconciledName = "reconciled"

// insert adds a cell and returns its counts. If a limit is reached, it returns the counts of the
// catch-all name Overflow instead.
func (s *shard) insert(key cell, declared bool) *Counts {
	if s.cells == nil {
		s.cells, s.undeclared = map[cell]*Counts{}, map[claim.TenantID]int{}
	}
	switch {
	case declared && len(s.cells) < shardCellsMax:
	case len(s.cells) < shardCellsMax/2 && s.undeclared[key.tenant] < tenantUndeclaredMax:
		s.undeclared[key.tenant]++
	default:
		key.name = Overflow
		if counts := s.cells[key]; counts != nil {
			return counts
		}
	}
	counts := &Counts{}
	s.cells[cell{key.tenant, key.minute, strings.Clone(key.name)}] = counts
	return counts
}

// take empties the shard and returns its cells.
func (s *shard) take() map[cell]*Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	cells := s.cells
	s.cells, s.undeclared = nil, nil
	return cells
}

func (r *Recorder) declared(id claim.TenantID, name string) bool {
	if id == activity.Installation {
		return name == reconciledName
	}
	t, ok := r.cfg.Directory.Table().TenantByID(id)
	return ok && Declared(t, name)
}

// Declared reports whether the tenant has declared the consumer.
func Declared(t *tenant.Tenant, consumer string) bool {
	_, declared, _ := t.Consumer(consumer) // declared is valid even with an error
	return declared
}

// limits returns how many names one of a tenant's rows may hold, so that the row fits in
// activity.ValueBytesMax.
func (r *Recorder) limits(id claim.TenantID) Limits {
	l := Limits{Declared: 200, Undeclared: 50, IsDeclared: func(name string) bool { return r.declared(id, name) }}
	if id == activity.Installation {
		l.Undeclared = 500
	}
	return l
}

func (r *Recorder) writable(id claim.TenantID) bool {
	return id == activity.Installation || r.cfg.Directory.Table().Writable(id)
}

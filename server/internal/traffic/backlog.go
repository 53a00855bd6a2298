package traffic

import (
	"maps"
	"slices"
	"strconv"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// During a store outage, the backlog bounds its memory by merging counts, never by dropping them.
// These thresholds are in cells. A cell holds one consumer's counts for one minute.
const (
	backlogUndeclaredMax = 50_000  // new undeclared names go to Overflow
	backlogMinutesMax    = 100_000 // counts go to the tenant's latest minute
	backlogCellsMax      = 200_000 // all new names go to Overflow
	// pendingMinutesMax keeps a flush within activity.RowsMax. A tenant that reaches it
	// has its old minutes merged by hour.
	pendingMinutesMax = 300
)

// backlog holds the counts that are not stored yet.
type backlog struct {
	tenants map[claim.TenantID]*pending
	queue   []*pending // longest waiting first; excludes activity.Installation
	flushes int64      // the ID of the latest flush
}

// pending is one tenant's part of the backlog.
type pending struct {
	tenant claim.TenantID
	open   map[minute]Rollup
	latest minute // the minute most recently added to open
	// sealed holds the counts being flushed. A failed write may have stored them, so they must not
	// change until a retry succeeds.
	sealed map[minute]Rollup
	flush  int64
}

func (p *pending) empty() bool { return len(p.open) == 0 && len(p.sealed) == 0 }

func (b *backlog) of(id claim.TenantID) *pending {
	p := b.tenants[id]
	if p == nil {
		if b.tenants == nil {
			b.tenants = map[claim.TenantID]*pending{}
		}
		p = &pending{tenant: id}
		if b.tenants[id] = p; id != activity.Installation {
			b.queue = append(b.queue, p)
		}
	}
	return p
}

func (b *backlog) cells() (n int) {
	for _, p := range b.queue {
		for _, r := range p.open {
			n += len(r)
		}
		for _, r := range p.sealed {
			n += len(r)
		}
	}
	return n
}

// openMinute returns the minute under which to count m. That is p.latest if no more minutes fit.
func (p *pending) openMinute(m minute, full bool) minute {
	switch {
	case p.open[m] != nil:
		return m
	case p.open == nil:
		p.open = map[minute]Rollup{}
	case full || len(p.open) >= pendingMinutesMax:
		return p.latest
	}
	p.open[m], p.latest = Rollup{}, m
	return m
}

// coarsen merges minutes by hour once they are too old for a per-minute report.
func (p *pending) coarsen(l Limits) {
	for _, m := range slices.Collect(maps.Keys(p.open)) {
		hour := m - m%60
		if m == hour || m >= p.latest-stepsMax {
			continue
		}
		if p.open[hour] == nil {
			p.open[hour] = Rollup{}
		}
		for name, counts := range p.open[m] {
			p.open[hour].Add(name, counts)
		}
		p.open[hour].Trim(l)
		delete(p.open, m)
	}
}

// collect moves the counts from the shards to the backlog.
func (r *Recorder) collect() {
	b := &r.backlog
	for id, p := range b.tenants {
		if len(p.open) >= pendingMinutesMax {
			p.coarsen(r.limits(id))
		}
	}
	size, changed := b.cells(), map[cell]Rollup{}
	rollup := func(id claim.TenantID, m minute, full bool) Rollup {
		p := b.of(id)
		m = p.openMinute(m, full)
		changed[cell{tenant: id, minute: m}] = p.open[m]
		return p.open[m]
	}
	for i := range r.shards {
		for key, counts := range r.shards[i].take() {
			if key.tenant == activity.Installation {
				rollup(key.tenant, key.minute, false).Add(key.name, counts)
				continue
			}
			rollup(activity.Installation, key.minute, false).Add(strconv.FormatInt(int64(key.tenant), 10), counts)
			to := rollup(key.tenant, key.minute, size >= backlogMinutesMax)
			if to[key.name] == nil && (size >= backlogCellsMax || size >= backlogUndeclaredMax && !r.declared(key.tenant, key.name)) {
				key.name = Overflow
			}
			size -= len(to)
			to.Add(key.name, counts)
			size += len(to)
		}
	}
	for key, rollup := range changed {
		rollup.Trim(r.limits(key.tenant))
	}
}

// next returns the counts to flush: the installation's, and those of the n longest-waiting tenants.
// It freezes them in pending.sealed and moves those tenants to the back of the queue.
func (b *backlog) next(n int) []*pending {
	n = min(n, len(b.queue))
	var due []*pending
	if p := b.tenants[activity.Installation]; p != nil {
		due = append(due, p)
	}
	due = append(due, b.queue[:n]...)
	b.queue = slices.Concat(b.queue[n:], b.queue[:n])
	for _, p := range due {
		if p.sealed == nil {
			b.flushes++
			p.sealed, p.open, p.flush = p.open, nil, b.flushes
		}
	}
	return due
}

// compact removes the tenants that have nothing left to store.
func (b *backlog) compact() {
	b.queue = slices.DeleteFunc(b.queue, (*pending).empty)
	maps.DeleteFunc(b.tenants, func(_ claim.TenantID, p *pending) bool { return p.empty() })
}

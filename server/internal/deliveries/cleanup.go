package deliveries

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// The delivery log counts each event's duplicates and other denied claims. This file deletes
// expired events from it. Cleaning up one tenant is called a visit.

const (
	// visitMin and visitMax bound the interval between two visits to a tenant. The minimum lets
	// deletions accumulate into batches. The maximum ensures that this server also cleans up rows
	// that it does not know about, written by a server that has since stopped.
	visitMin = time.Minute
	visitMax = 30 * time.Minute
	// visitsMax limits how many tenants one call of cleanUp visits.
	visitsMax = 4
)

// schedule holds the time of each tenant's next cleanup. A tenant without one is due.
type schedule struct {
	mu   sync.Mutex
	next map[claim.TenantID]claim.Time
}

func (s *schedule) set(tenant claim.TenantID, t claim.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = map[claim.TenantID]claim.Time{}
	}
	s.next[tenant] = t
}

// advance moves a tenant's cleanup to t, if that is earlier.
func (s *schedule) advance(tenant claim.TenantID, t claim.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if next, ok := s.next[tenant]; ok && t < next {
		s.next[tenant] = t
	}
}

// due returns the tenants that are most overdue, and forgets deleted ones.
func (s *schedule) due(cfg *Config, now claim.Time) []claim.TenantID {
	s.mu.Lock()
	defer s.mu.Unlock()
	var due []claim.TenantID
	listed := 0
	for id := range cfg.Tenants {
		listed++
		// A visit more than visitMax in the future means that the clock was set back.
		if next := s.next[id]; (next <= now || next > now.Add(visitMax)) && cfg.Writable(id) {
			due = append(due, id)
		}
	}
	if len(s.next) > listed {
		for id := range s.next {
			if !cfg.Writable(id) {
				delete(s.next, id)
			}
		}
	}
	slices.SortFunc(due, func(a, b claim.TenantID) int { return cmp.Compare(s.next[a], s.next[b]) })
	return due[:min(len(due), visitsMax)]
}

// cleanUp visits the tenants that are due, and returns the first error.
func (l *Log) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	var first error
	for _, tenant := range l.cleanups.due(&l.cfg, l.now()) {
		next, err := l.visit(ctx, tenant)
		if err != nil {
			next, first = l.now().Add(visitMin), cmp.Or(first, err)
		}
		l.cleanups.set(tenant, next)
	}
	return first
}

// visit checks one batch of a tenant's events that are due for cleanup. It deletes the expired
// ones, reschedules the others, and returns the time of the next visit. If nothing is due, it costs
// one read.
func (l *Log) visit(ctx context.Context, tenant claim.TenantID) (claim.Time, error) {
	now := l.now()
	rows, err := l.cfg.Activity.Range(ctx, activity.Range{Tenant: tenant, From: duePrefix, To: indexEnd(duePrefix), Limit: 1})
	if err != nil || len(rows) == 0 {
		return now.Add(visitMax), err
	}
	if due, _ := parseIndexKey(rows[0].Key); due > now {
		return min(max(due, now.Add(visitMin)), now.Add(visitMax)), nil
	}

	tx, err := l.begin(ctx, tenant)
	if err != nil {
		return 0, err
	}
	rows, err = l.cfg.Activity.Range(ctx, activity.Range{
		Tenant: tenant, From: duePrefix, To: indexKey(duePrefix, tx.now+1, eventKey{}), Limit: batchEventsMax,
	})
	if err != nil || len(rows) == 0 {
		return now, err
	}
	events, err := l.loadIndexed(ctx, tx, rows)
	if err != nil {
		return 0, err
	}
	if _, err := l.prune(ctx, tenant, events, nil, tx.now); err != nil {
		return 0, err
	}
	tx.update(events)
	if applied, err := l.commit(ctx, tx); !applied || len(rows) == batchEventsMax {
		return now, err
	}
	return now.Add(visitMin), nil
}

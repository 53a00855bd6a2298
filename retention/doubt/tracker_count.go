package doubt

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// A tenant without claims in doubt is counted every quietPerTenant times the number of tenants,
	// from countPeriod up to quietPeriodMax. The Monitor's notice usually comes much sooner.
	quietPerTenant = 200 * time.Millisecond
	quietPeriodMax = 5 * time.Minute
	// countStepsMax bounds the store calls that count one tenant.
	countStepsMax = 100_000
)

// Waiting describes the claims in doubt of all tenants. It includes expired leases under HOLD that
// are not marked yet, as lists of claims do.
type Waiting struct {
	// Known is false until this server has read or made a count. Claims and Oldest are then 0.
	Known  bool
	Claims int64
	// Oldest is the time since the earliest of their leases ended, or 0 without claims.
	Oldest time.Duration
	// CountAge is the time within which every tenant was counted. If some never were, it starts when
	// counting was first tried.
	CountAge time.Duration
}

// storeClock is a reading of the store's time. now is 0 before the first.
type storeClock struct {
	now    claim.Time
	readAt time.Time
}

func (c storeClock) at(local time.Time) claim.Time { return c.now.Add(local.Sub(c.readAt)) }

// total is the count of all tenants. It is saved as JSON with the Tracker's lease.
type total struct {
	details
	Counted claim.Time `json:"counted_us"` // the earliest of the tenants' last counts
	// Partial means that some tenant was never counted, so Count is only a lower bound.
	Partial bool `json:"partial,omitempty"`
}

func decodeTotal(doc []byte) (sum total, ok bool) {
	ok = json.Unmarshal(doc, &sum) == nil && sum.Counted != 0
	return sum, ok
}

func (s total) encode() []byte {
	doc, _ := json.Marshal(s) //nolint:errchkjson // these field types always marshal
	return doc
}

func (s total) waiting(clock storeClock, local time.Time) Waiting {
	now := clock.at(local)
	w := Waiting{Claims: s.Count, CountAge: max(now.Sub(s.Counted), 0)}
	w.Known = s.Count > 0 || s.Counted != 0 && !s.Partial
	if s.Counted == 0 {
		w.CountAge = local.Sub(clock.readAt)
	}
	if s.Oldest != 0 {
		w.Oldest = max(now.Sub(s.Oldest), 0)
	}
	return w
}

// tenantCount is the result of counting one tenant.
type tenantCount struct {
	details
	consumers map[string]details // those with claims in doubt
	counted   claim.Time
	asOf      time.Time // the count includes all writes before this time, on the process's clock
}

// tenantCounts holds each tenant's last successful count.
type tenantCounts map[claim.TenantID]tenantCount

// due forgets the tenants that are gone, and returns those to count now. The flagged ones are
// expected to have claims in doubt.
func (cs tenantCounts) due(tenants, flagged []claim.TenantID, now time.Time) (due []claim.TenantID) {
	urgent := make(map[claim.TenantID]bool, len(tenants))
	for _, id := range tenants {
		urgent[id] = cs[id].Count > 0
	}
	maps.DeleteFunc(cs, func(id claim.TenantID, _ tenantCount) bool { _, exists := urgent[id]; return !exists })
	for _, id := range flagged {
		urgent[id] = true
	}
	// A tenant is due if it would be late at the next round.
	quiet := min(time.Duration(len(tenants))*quietPerTenant, quietPeriodMax) - countPeriod
	for _, id := range tenants {
		if urgent[id] || now.Sub(cs[id].asOf) > quiet {
			due = append(due, id)
		}
	}
	return due
}

// total adds up the counts. While a tenant has none, the result may rise above the previous total but
// not fall below it, so that a failure cannot hide claims.
func (cs tenantCounts) total(tenants []claim.TenantID, previous total, now claim.Time) total {
	sum := total{Counted: now}
	for _, id := range tenants {
		c, ok := cs[id]
		if !ok {
			sum.Partial = true
			continue
		}
		sum.details = sum.plus(c.details)
		sum.Counted = min(sum.Counted, c.counted)
	}
	if !sum.Partial || previous.Counted == 0 {
		return sum
	}
	count := max(sum.Count, previous.Count)
	previous.details = previous.plus(sum.details)
	previous.Count = count
	return previous
}

// count reads a tenant's claims in doubt from the indexes of unfinished claims. It keeps the lease
// meanwhile, and remembers the result if this server holds it.
func (t *Tracker) count(ctx context.Context, tenant claim.TenantID) (tenantCount, error) {
	c := tenantCount{consumers: map[string]details{}}
	step := storage.TenantStep{Tenant: tenant, Limit: storage.TenantStepMax, Unfinished: true}
	for range countStepsMax {
		if err := t.keepLease(ctx); err != nil {
			return tenantCount{}, err
		}
		began := t.cfg.Clock()
		callCtx, cancel := context.WithTimeout(ctx, storeCallTimeout)
		tallied, err := t.cfg.Store.Tally(callCtx, step)
		cancel()
		if err != nil {
			return tenantCount{}, fmt.Errorf("count the claims in doubt of tenant %d: %w", tenant, err)
		}
		if step.Cursor == nil {
			c.counted = tallied.Now.Add(-tallied.Lag)
			c.asOf = began.Add(-tallied.Lag)
		}
		c.add(&tallied)
		if step.Cursor = tallied.Cursor; step.Cursor != nil {
			continue
		}
		if t.counts != nil {
			t.counts[tenant] = tenantCount{details: c.details, counted: c.counted, asOf: c.asOf}
		}
		return c, nil
	}
	return tenantCount{}, fmt.Errorf("tenant %d has too many unfinished claims to count", tenant)
}

func (c *tenantCount) add(tallied *storage.Tallied) {
	for name, n := range tallied.Counts {
		if n.InDoubt == 0 {
			continue
		}
		d := details{Count: n.InDoubt, Oldest: tallied.InDoubtSince[name]}
		c.consumers[name] = c.consumers[name].plus(d)
		c.details = c.plus(d)
	}
}

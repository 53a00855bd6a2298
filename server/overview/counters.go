package overview

import (
	"sync/atomic"

	"github.com/warifu/warifu/storage/claim"
)

// Decisions is the number of claim.Decision values that are counted: all but claim.Deferred.
const Decisions = int(claim.AttemptEnded) + 1

const (
	// tenantsMax is the size of the tenant hash table. Each tenant takes about 9 KiB.
	tenantsMax = 1024
	// probesMax limits linear probing in that table.
	probesMax = 8
)

// counts is indexed by claim.Decision. The extra element counts quota refusals.
type counts [Decisions + 1]int64

// counters holds the claim counts of one tenant.
type counters struct {
	tenant  claim.TenantID
	current [len(counts{})]atomic.Int64 // cumulative
	ring    ring                        // guarded by sampler.mu
}

// Meter counts claims. Add is lock-free and allocates once per tenant.
type Meter struct {
	total   counters
	tenants [tenantsMax]atomic.Pointer[counters]
	sampler sampler
}

// Add counts n claims with decision d. The value Decisions stands for a quota refusal.
func (m *Meter) Add(tenant claim.TenantID, d claim.Decision, n int) {
	m.total.current[d].Add(int64(n))
	if t, _ := m.lookup(tenant, true); t != nil {
		t.current[d].Add(int64(n))
	}
}

// lookup finds or optionally creates a tenant's counters. ok is false if the tenant has no counters
// and no slot is free. Entries can be deleted, so probing continues past empty slots.
func (m *Meter) lookup(tenant claim.TenantID, create bool) (t *counters, ok bool) {
	first := uint64(tenant) * 0x9e3779b97f4a7c15 >> 32 //nolint:gosec // overflow is harmless in a hash
	free := -1
	for i := range probesMax {
		at := int((first + uint64(i)) % tenantsMax)
		switch t = m.tenants[at].Load(); {
		case t == nil && free < 0:
			free = at
		case t != nil && t.tenant == tenant:
			return t, true
		}
	}
	if free < 0 || !create {
		return nil, free >= 0
	}
	created := &counters{tenant: tenant}
	if m.tenants[free].CompareAndSwap(nil, created) {
		return created, true
	}
	return m.lookup(tenant, create) // another goroutine took the slot
}

func (t *counters) snapshot() (c counts) {
	for d := range c {
		c[d] = t.current[d].Load()
	}
	return c
}

// Steps is the number of sampling intervals (steps) that are retained.
const Steps = 120

// ring is a circular buffer of the cumulative claim counts at the end of each step.
type ring struct {
	ends [Steps + 1]counts // ends[at] is the latest
	at   int
}

func (r *ring) push(now counts) {
	r.at = (r.at + 1) % len(r.ends)
	r.ends[r.at] = now
}

// idle reports whether the counts are nonzero but did not change in any retained step.
func (r *ring) idle() bool {
	latest := &r.ends[r.at]
	return *latest != counts{} && r.ends[(r.at+1)%len(r.ends)] == *latest
}

// series returns the increase in each step, oldest first.
func (r *ring) series() (all [Steps]counts) {
	for i := range all {
		all[i] = r.increase(i)
	}
	return all
}

// increase returns the increase in one step. Step 0 is the oldest.
func (r *ring) increase(step int) (c counts) {
	before, after := &r.ends[(r.at+1+step)%len(r.ends)], &r.ends[(r.at+2+step)%len(r.ends)]
	for d := range after {
		c[d] = after[d] - before[d]
	}
	return c
}

// Package overview counts what happened in the last hour, for people who look at a
// server now: claims by decision for each tenant, and for the server how long calls took.
package overview

import (
	"sync/atomic"

	"github.com/warifu/warifu/storage/claim"
)

// Decisions is how many decisions are told apart, claim.Undecided among them.
const Decisions = int(claim.AttemptEnded) + 1

const (
	// tenantsMax bounds how many tenants have counts of their own: some 9 KiB each.
	tenantsMax = 1024
	// probesMax bounds the search for a tenant's place.
	probesMax = 8
)

// counts are of one step, or of all time, by decision.
type counts [Decisions]int64

// counters counts the claims of one tenant.
type counters struct {
	tenant  claim.TenantID
	current [Decisions]atomic.Int64 // since the server's start
	ring    ring                    // guarded by keeper.mu
}

// Meter counts claims. Counting waits for nobody and allocates once for each tenant.
type Meter struct {
	total   counters
	tenants [tenantsMax]atomic.Pointer[counters]
	sampler sampler
}

// Add counts n claims of a tenant that were decided so.
func (m *Meter) Add(tenant claim.TenantID, d claim.Decision, n int) {
	m.total.current[d].Add(int64(n))
	if t, _ := m.lookup(tenant, true); t != nil {
		t.current[d].Add(int64(n))
	}
}

// lookup finds a tenant's counts, or makes them if it is to begin. Without room for
// them there is none. Places become free, so that the first one that is does not end
// the search.
func (m *Meter) lookup(tenant claim.TenantID, create bool) (t *counters, ok bool) {
	first := uint64(tenant) * 0x9e3779b97f4a7c15 >> 32 //nolint:gosec // any bits will do: it is a hash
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
	return m.lookup(tenant, create) // somebody else was faster: there is one free place less, or this tenant has one
}

// snapshot is what was counted so far.
func (t *counters) snapshot() (c counts) {
	for d := range c {
		c[d] = t.current[d].Load()
	}
	return c
}

package claimsvc

import (
	"context"
)

// readGrants reports whether it read records, so that validation must run again.
func (s *Service) readGrants(ctx context.Context, cs *callState) bool {
	keys := cs.WantedGrants()
	if len(keys) == 0 || !cs.PostGrant && !s.mayReadForClaims(cs, len(keys)) {
		return false
	}
	cs.SetGrants(trackingReader{s.arbiter.Arbiter, cs}.Lookup(ctx, keys))
	return true
}

// mayReadForClaims applies the circuit breaker and the rate limit to reads for
// rejected claims, most of which are not resends.
func (s *Service) mayReadForClaims(cs *callState, items int) bool {
	if s.arbiter.breaker.Away() {
		return false
	}
	if s.cfg.Quotas == nil {
		return true
	}
	limits := s.limits(cs.Tenant)
	n, _ := s.cfg.Quotas.TakeItems(cs.Tenant.ID, &limits, items)
	return n == items
}

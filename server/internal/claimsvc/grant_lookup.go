package claimsvc

import (
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/storage"
)

// readGrants loads the event records for requests that violate the consumer's current policy. A
// record may show that the attempt was granted before the policy changed, in which case its request
// may still be valid. If readGrants returns true, the caller must validate the requests again.
func (s *Service) readGrants(ctx context.Context, cs *callState) bool {
	keys := cs.WantedGrants()
	if len(keys) == 0 || !cs.PostGrant && !s.mayReadForClaims(cs, len(keys)) {
		return false
	}
	reader := trackingReader{s.arbiter.Arbiter, cs}
	found, err := reader.Lookup(ctx, keys)
	if cs.PostGrant && slices.ContainsFunc(found, func(f storage.Found) bool { return errors.Is(f.Err, lockwait.ErrLocked) }) {
		// The lock may outlast the lease, and the store protects only a holder whose write it has seen blocked.
		s.arbiter.Transition(ctx, cs.WaitingHolders())
		found, err = reader.Lookup(ctx, keys)
	}
	cs.SetGrants(found, err)
	return true
}

// mayReadForClaims reports whether the circuit breaker and the rate limit allow readGrants to load
// records for claims. These reads are limited because most are wasted: a claim that violates the
// current policy is valid only in the rare case that it was already granted and is being resent.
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

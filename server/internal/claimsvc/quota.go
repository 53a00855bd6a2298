package claimsvc

import (
	"context"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// refuse charges the claims, and returns an error for each that the quotas do
// not let through; nil where they let all of them through, which costs nothing
// more.
func (s *Service) refuse(ctx context.Context, cs *callState, rs []claim.Request) []error {
	if s.cfg.Quotas == nil {
		return nil
	}
	limits := s.limits(cs.Tenant)
	n, after, standing := s.cfg.Quotas.TakeClaims(cs.Tenant.ID, &limits, len(rs))
	if n == len(rs) && !standing.Tight() {
		return nil
	}
	errs := make([]error, len(rs))
	if n < len(rs) {
		var over error = interceptor.QuotaFault(quota.ItemsExceeded(&limits, after)) // one for all: a batch is refused as cheaply as a claim
		for i := n; i < len(rs); i++ {
			errs[i] = over
		}
	}
	if standing.Tight() {
		copy(errs, s.cfg.Quotas.Screen(ctx, preread{s.arbiter.Arbiter, cs}, standing, rs[:n]))
	}
	return errs
}

// limits are a tenant's quotas in force.
func (s *Service) limits(t *tenant.Tenant) quota.Limits { return s.cfg.QuotaDefaults.Resolve(t.Limits) }

// note tells the quotas what was granted.
func (s *Service) note(cs *callState, rs []claim.Request, as []arbiter.Answered) {
	if s.cfg.Quotas == nil {
		return
	}
	for i := range as {
		if as[i].Err == nil {
			s.cfg.Quotas.NoteClaim(cs.Tenant.ID, &rs[i], &as[i].Answer)
		}
	}
}

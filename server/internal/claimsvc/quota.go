package claimsvc

import (
	"context"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// checkQuotas charges the claims, and returns an error for each that the quotas do
// not let through; nil where they let all of them through, which costs nothing
// more.
func (s *Service) checkQuotas(ctx context.Context, cs *callState, rs []claim.Request) []error {
	if s.cfg.Quotas == nil {
		return nil
	}
	limits := s.limits(cs.Tenant)
	n, after, status := s.cfg.Quotas.TakeClaims(cs.Tenant.ID, &limits, len(rs))
	if n == len(rs) && !status.Tight() {
		return nil
	}
	errs := make([]error, len(rs))
	if n < len(rs) {
		var quotaErr error = interceptor.QuotaFault(quota.ItemsExceeded(&limits, after)) // one for all: a batch is refused as cheaply as a claim
		for i := n; i < len(rs); i++ {
			errs[i] = quotaErr
		}
	}
	if status.Tight() {
		copy(errs, s.cfg.Quotas.Screen(ctx, trackingReader{s.arbiter.Arbiter, cs}, status, rs[:n]))
	}
	return errs
}

// limits are a tenant's quotas in force.
func (s *Service) limits(t *tenant.Tenant) quota.Limits { return s.cfg.QuotaDefaults.Resolve(t.Limits) }

// recordUsage tells the quotas what was granted.
func (s *Service) recordUsage(cs *callState, rs []claim.Request, answers []arbiter.Answered) {
	if s.cfg.Quotas == nil {
		return
	}
	for i := range answers {
		if answers[i].Err == nil {
			s.cfg.Quotas.NoteClaim(cs.Tenant.ID, &rs[i], &answers[i].Answer)
		}
	}
}

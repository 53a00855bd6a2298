package server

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
func (s *Server) refuse(ctx context.Context, e *edge, rs []claim.Request) []error {
	if s.quotas == nil {
		return nil
	}
	limits := s.limits(e.tenant)
	n, after, standing := s.quotas.TakeClaims(e.tenant.ID, &limits, len(rs))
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
		copy(errs, s.quotas.Screen(ctx, preread{s.arbiter.Arbiter, e}, standing, rs[:n]))
	}
	return errs
}

// limits are a tenant's quotas in force.
func (s *Server) limits(t *tenant.Tenant) quota.Limits { return s.quotaDefaults.Resolve(t.Limits) }

// note tells the quotas what was granted.
func (s *Server) note(e *edge, rs []claim.Request, as []arbiter.Answered) {
	if s.quotas == nil {
		return
	}
	for i := range as {
		if as[i].Err == nil {
			s.quotas.NoteClaim(e.tenant.ID, &rs[i], &as[i].Answer)
		}
	}
}

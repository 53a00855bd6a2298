package claimsvc

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// checkQuotas charges the claims to the tenant. It returns a slice with an error at the index of
// each rejected claim, or nil if no quota is close to its limit.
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
		var quotaErr error = interceptor.QuotaFault(quota.ItemsExceeded(&limits, after)) // shared, to keep rejections cheap
		for i := n; i < len(rs); i++ {
			errs[i] = quotaErr
		}
	}
	if status.Tight() {
		copy(errs, s.cfg.Quotas.Screen(ctx, trackingReader{s.arbiter.Arbiter, cs}, status, rs[:n]))
	}
	if cs.Principal.ConsumerPrefix != "" {
		hideTenantUsage(errs)
	}
	return errs
}

// hideTenantUsage removes the tenant's totals from the messages of quota errors.
func hideTenantUsage(errs []error) {
	for i, err := range errs {
		if over, ok := errors.AsType[quota.Exceeded](err); ok {
			f := interceptor.QuotaFault(over)
			f.Message = fmt.Sprintf("quota exceeded: the tenant has reached its %s quota; nothing was applied; ask the tenant's administrator", over.What)
			errs[i] = f
		}
	}
}

func (s *Service) limits(t *tenant.Tenant) quota.Limits { return s.cfg.QuotaDefaults.Resolve(t.Limits) }

func (s *Service) recordUsage(cs *callState, rs []claim.Request, answers []arbiter.Answered) {
	for i := range answers {
		if answers[i].Err != nil {
			continue
		}
		if answers[i].Decision != claim.TooOld { // the only decision without a record
			s.noteRecord(cs, &rs[i].Key)
		}
		if s.cfg.Quotas != nil {
			s.cfg.Quotas.NoteClaim(cs.Tenant.ID, &rs[i], &answers[i].Answer)
		}
	}
}

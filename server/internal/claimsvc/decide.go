package claimsvc

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// decide rejects the claims that exceed the tenant's quotas and returns decisions for the rest.
func (s *Service) decide(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request) []arbiter.Answered {
	rejected := s.checkQuotas(ctx, cs, rs)
	if rejected == nil {
		return s.decideAdmitted(ctx, cs, call, rs)
	}
	out := make([]arbiter.Answered, len(rs))
	var admitted []claim.Request
	var indexes []int
	for i := range rs {
		if out[i].Err = rejected[i]; rejected[i] == nil {
			admitted, indexes = append(admitted, rs[i]), append(indexes, i)
		}
	}
	if len(admitted) == 0 {
		return out
	}
	for n, a := range s.decideAdmitted(ctx, cs, call, admitted) {
		out[indexes[n]] = a
	}
	return out
}

// decideAdmitted sends claims to the arbiter, the layer that decides them against the store. If the
// store is unavailable, it applies each consumer's fail-open or fail-closed policy.
func (s *Service) decideAdmitted(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request) []arbiter.Answered {
	var answers []arbiter.Answered
	if len(rs) == 1 {
		answers = []arbiter.Answered{s.arbiter.ClaimOne(ctx, rs[0])}
	} else {
		answers = s.arbiter.Claim(ctx, rs)
	}
	s.rejectAfterRestore(ctx, cs, rs, answers)
	s.recordUsage(cs, rs, answers)
	s.applyFailurePolicy(ctx, cs, call, rs, answers)
	return answers
}

// decideWithWait is like decide, for one claim that may wait for another attempt to finish. It
// calls onQuery before each store query.
func (s *Service) decideWithWait(
	ctx context.Context, cs *callState, call *interceptor.Call, name string, r claim.Request, wait time.Duration, onQuery func(),
) arbiter.Answered {
	rs, out := []claim.Request{r}, make([]arbiter.Answered, 1)
	if rejected := s.checkQuotas(ctx, cs, rs); rejected != nil && rejected[0] != nil {
		out[0].Err = rejected[0]
		return out[0]
	}
	call.Park()
	waiting, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	out[0] = s.arbiter.ClaimWait(waiting, rs[0], wait, func() {
		onQuery()
		if f := interceptor.Still(s.cfg.Directory, call, s.cfg.Clock()); f != nil {
			stop(f) // the caller lost access while it waited
		} else if s.isOutdated(cs, name, &rs[0]) {
			stop(apierr.ForWrite(storage.ErrOutdated))
		}
	})
	var rejected *fault.Fault
	if out[0].Err != nil && errors.As(context.Cause(waiting), &rejected) {
		out[0].Err = rejected
		return out[0]
	}
	s.rejectAfterRestore(ctx, cs, rs, out)
	s.recordUsage(cs, rs, out)
	s.applyFailurePolicy(ctx, cs, call, rs, out)
	return out[0]
}

package claimsvc

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// decide checks the tenant's quotas and decides the claims that they admit.
func (s *Service) decide(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request) []arbiter.Answered {
	s.withholdGrants(rs)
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

// decideAdmitted sends claims to the arbiter and applies the failure policy to the results.
func (s *Service) decideAdmitted(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request) []arbiter.Answered {
	var answers []arbiter.Answered
	if len(rs) == 1 {
		answers = []arbiter.Answered{s.arbiter.ClaimOne(ctx, rs[0])}
	} else {
		answers = s.arbiter.Claim(ctx, rs)
	}
	rejectAfterRestore(rs, answers)
	s.recordUsage(cs, rs, answers)
	s.applyFailurePolicy(ctx, cs, call, rs, answers)
	return answers
}

// applyFailurePolicy journals the claims that fail open and changes them to UNPROTECTED. Pass only
// claims that the quotas admitted, because a failed quota check must not fail open.
//
// An earlier send of the same attempt may have been granted without the client knowing. That is
// safe, because the journal has the attempt ID and reconciliation completes that grant.
func (s *Service) applyFailurePolicy(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request, answers []arbiter.Answered) {
	var open []int
	var entries []journal.Entry
	for i := range answers {
		if answers[i].Err == nil {
			continue
		}
		if cs.seen[rs[i].Key] {
			answers[i].Err = storage.KeySeen(answers[i].Err)
		}
		apierr.NoteFailure(call, answers[i].Err)
		closed := cs.FailsClosed(rs[i].Attempt)
		if !failsOpen(failedClaim{
			err: answers[i].Err, policy: cs.Policy(rs[i].Key.Consumer).OnUnavailable, clientClosed: closed, callerGone: ctx.Err() != nil,
		}) {
			continue
		}
		open = append(open, i)
		entries = append(entries, journal.Entry{
			Key: rs[i].Key, Attempt: rs[i].Attempt, Digests: rs[i].Digests, KeyID: call.Principal.KeyID, RequestID: call.RequestID,
		})
	}
	if len(open) == 0 {
		return
	}
	if err := s.cfg.Journal.Append(ctx, entries); err != nil {
		for _, i := range open {
			answers[i].Err = errors.Join(answers[i].Err, err) // the client gets the store error, and the log shows both
		}
		return
	}
	for _, i := range open {
		answers[i] = arbiter.Answered{Answer: claim.Answer{Decision: claim.Unprotected}}
	}
}

// breakerArbiter fails claims immediately, as unavailable, while the circuit breaker is open.
type breakerArbiter struct {
	*arbiter.Arbiter
	breaker *breaker.Breaker
}

func (g breakerArbiter) ClaimOne(ctx context.Context, r claim.Request) arbiter.Answered {
	if p := g.breaker.Admit(1); p.Refused {
		return arbiter.Answered{Err: apierr.BreakerOpen(p.After)}
	}
	return g.Arbiter.ClaimOne(ctx, r)
}

func (g breakerArbiter) Claim(ctx context.Context, rs []claim.Request) []arbiter.Answered {
	p := g.breaker.Admit(len(rs))
	if !p.Refused {
		return g.Arbiter.Claim(ctx, rs)
	}
	answers, err := make([]arbiter.Answered, len(rs)), apierr.BreakerOpen(p.After)
	for i := range answers {
		answers[i].Err = err
	}
	return answers
}

// ClaimWait skips the wait if the claim is the breaker's probe, which must measure only the store.
func (g breakerArbiter) ClaimWait(ctx context.Context, r claim.Request, wait time.Duration, onQuery func()) arbiter.Answered {
	switch p := g.breaker.Admit(1); {
	case p.Refused:
		return arbiter.Answered{Err: apierr.BreakerOpen(p.After)}
	case p.Probe:
		onQuery()
		return g.Arbiter.ClaimOne(ctx, r)
	}
	return g.Arbiter.ClaimWait(ctx, r, wait, onQuery)
}

// Limit returns the concurrency limiter as an interceptor. While the circuit
// breaker is open, claims need no slot: they are served from memory and the
// journal, and would otherwise be shed behind completions that wait for the
// store. They still count against the in-flight limit.
func (s *Service) Limit() connect.ServerInterceptor {
	limited := interceptor.Limit(s.cfg.Limiter)
	return func(next connect.ServerFunc) connect.ServerFunc {
		slotted := limited(next)
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			if !s.arbiter.breaker.Away() || !s.skipsStore(interceptor.CallFrom(ctx), spec) {
				return slotted(ctx, spec, stream)
			}
			return limited(func(ctx context.Context, spec connect.Spec, slot connect.ServerStream) error {
				return next(ctx, spec, slotlessStream{slot, stream})
			})(ctx, spec, stream)
		}
	}
}

// skipsStore reports whether a call avoids the store while the breaker is open. Claims do, unless
// their tenant is so close to a quota that their keys must be read first.
func (s *Service) skipsStore(call *interceptor.Call, spec connect.Spec) bool {
	t := call.Principal.Tenant
	if call.Method.Class != overload.Claim || s.cfg.Quotas == nil || t == nil {
		return call.Method.Class == overload.Claim
	}
	items := 1
	if spec.Procedure == warifuv1connect.ClaimServiceBatchClaimProcedure {
		items = claim.BatchItemsMax
	}
	limits := s.limits(t)
	status := s.cfg.Quotas.Standing(t.ID, &limits, items)
	return !status.Tight()
}

// slotlessStream bypasses the limiter's Receive, which would acquire a slot.
type slotlessStream struct {
	connect.ServerStream
	raw connect.ServerStream
}

// Receive implements connect.ServerStream.
func (s slotlessStream) Receive(msg any) error { return s.raw.Receive(msg) }

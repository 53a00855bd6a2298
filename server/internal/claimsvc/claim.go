package claimsvc

import (
	"context"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/stats"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Claim decides one claim. If the request has a wait time, it waits up to that long for a competing
// attempt to finish.
func (s *Service) Claim(ctx context.Context, m *warifuv1.ClaimRequest) (*warifuv1.ClaimResponse, error) {
	return s.claim(ctx, m, 0)
}

func (s *Service) claim(ctx context.Context, m *warifuv1.ClaimRequest, rebuilds int) (*warifuv1.ClaimResponse, error) {
	call := interceptor.CallFrom(ctx)
	cs := newCallState(ctx, s, call, m)
	rec := s.cfg.Stats.Recorder(cs.Tenant, cs.Now)
	defer rec.Flush()
	var r claim.Request
	digests := make([]claim.Digest, 0, min(len(m.GetDigests()), claim.DigestsMax))
	wait, f := cs.Claim(m, &r, &digests)
	if s.readGrants(ctx, cs) {
		wait, f = cs.Claim(m, &r, &digests)
	}
	if f != nil {
		recordFailure(&rec, cs, m, metrics.ClassUnknown, f)
		return nil, f
	}
	call.About(m.GetConsumer(), m.GetEventId())
	if info, ok := connect.CallInfoForServerContext(ctx); ok && m.GetHistoryTraceId() == "" {
		r.Caller.TraceID = wire.TraceParent(info.RequestHeader().Get("Traceparent"))
	}
	queriedAt := call.Began // lower bound on the time of the decision
	var a arbiter.Answered
	if wait > 0 {
		if rebuilds > 0 {
			wait -= s.cfg.Clock().Sub(call.Began)
		}
		a = s.decideWithWait(ctx, cs, call, m.GetConsumer(), r, wait, func() { queriedAt = s.cfg.Clock() })
	} else {
		a = s.decide(ctx, cs, call, []claim.Request{r})[0]
	}
	if needsRebuild(a.Err, rebuilds) {
		s.reloadTenant(ctx, call)
		return s.claim(ctx, m, rebuilds+1)
	}
	consumer := cs.Policy(r.Key.Consumer)
	if f := claimError(&a); f != nil {
		recordFailure(&rec, cs, m, stats.ClassOf(cs.Tenant, consumer, &r), f)
		return nil, f
	}
	rec.Decided(consumer, &r, &a.Answer)
	reply := &struct {
		wire.ClaimReply
		times wire.Times
	}{}
	reply.Fill(m, &r, &a.Answer, &reply.times, func() *wire.StoredReply { return &wire.StoredReply{} })
	reply.SetWaited(queriedAt.Sub(call.Began))
	return &reply.Response, nil
}

// claimError returns nil if the result is a normal decision.
func claimError(a *arbiter.Answered) *fault.Fault {
	switch {
	case a.Err == nil && a.Decision == claim.AttemptEnded:
		return apierr.ErrAttemptEnded
	case a.Err == nil:
		return nil
	}
	return apierr.ForWrite(a.Err)
}

func recordFailure(rec *stats.Recorder, cs *callState, m *warifuv1.ClaimRequest, class metrics.Class, f *fault.Fault) {
	if claim.IsBookkeeping(m.GetEventId()) {
		return
	}
	consumer := m.GetConsumer()
	// Count the failure without a consumer name if the name is invalid or the API key may not use
	// it. Callers could otherwise add arbitrary names to the statistics.
	if !tenant.ValidConsumer(consumer) || !cs.Principal.Consumer(consumer) {
		consumer = ""
	}
	consumer = cs.Tenant.StoredName(consumer)
	switch f.Reason {
	case warifuv1.Reason_REASON_ATTEMPT_ENDED:
		rec.Failed(consumer, class, claim.AttemptEnded)
	case warifuv1.Reason_REASON_QUOTA_EXCEEDED:
		rec.Failed(consumer, class, metrics.QuotaExceeded)
	default:
		rec.Failed(consumer, class, claim.Undecided)
	}
}

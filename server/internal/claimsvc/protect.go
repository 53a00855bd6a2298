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

// ask has the arbiter answer claims of one call: those that the tenant's quotas
// let through, under the failure policy of their consumers.
func (s *Service) ask(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request) []arbiter.Answered {
	s.withholdGrants(rs)
	refused := s.refuse(ctx, cs, rs)
	if refused == nil {
		return s.answer(ctx, cs, call, rs)
	}
	out := make([]arbiter.Answered, len(rs))
	var some []claim.Request
	var places []int
	for i := range rs {
		if out[i].Err = refused[i]; refused[i] == nil {
			some, places = append(some, rs[i]), append(places, i)
		}
	}
	if len(some) == 0 {
		return out
	}
	for n, a := range s.answer(ctx, cs, call, some) {
		out[places[n]] = a
	}
	return out
}

// answer asks about claims that nothing refuses.
func (s *Service) answer(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request) []arbiter.Answered {
	var as []arbiter.Answered
	if len(rs) == 1 {
		as = []arbiter.Answered{s.arbiter.ClaimOne(ctx, rs[0])}
	} else {
		as = s.arbiter.Claim(ctx, rs)
	}
	restored(rs, as)
	s.note(cs, rs, as)
	s.protect(ctx, cs, call, rs, as)
	return as
}

// protect makes the claims that fail open (see failsOpen) UNPROTECTED, once the
// journal has recorded them.
//
// It is for claims that the store was asked about, or was not because it is away:
// a look at the quotas that failed opens nothing.
//
// The attempt of such a claim may be unknown from an earlier send, and hold the
// key's lease without knowing. It may run all the same: the journal has its
// attempt ID, and to reconcile the record's own attempt completes it.
func (s *Service) protect(ctx context.Context, cs *callState, call *interceptor.Call, rs []claim.Request, as []arbiter.Answered) {
	var open []int
	var entries []journal.Entry
	for i := range as {
		if as[i].Err == nil {
			continue
		}
		if cs.seen[rs[i].Key] {
			as[i].Err = storage.KeySeen(as[i].Err)
		}
		apierr.NoteFailure(call, as[i].Err)
		closed := cs.FailsClosed(rs[i].Attempt)
		if !failsOpen(failedClaim{
			err: as[i].Err, policy: cs.Policy(rs[i].Key.Consumer).OnUnavailable, clientClosed: closed, callerGone: ctx.Err() != nil,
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
			as[i].Err = errors.Join(as[i].Err, err) // the answer is that of the store; the log says why it is closed
		}
		return
	}
	for _, i := range open {
		as[i] = arbiter.Answered{Answer: claim.Answer{Decision: claim.Unprotected}}
	}
}

// guard is an arbiter whose claims do not wait for a store that is away: they are
// answered as those that it could not answer.
type guard struct {
	*arbiter.Arbiter
	breaker *breaker.Breaker
}

// ClaimOne is Arbiter.ClaimOne.
func (g guard) ClaimOne(ctx context.Context, r claim.Request) arbiter.Answered {
	if p := g.breaker.Admit(1); p.Refused {
		return arbiter.Answered{Err: apierr.BreakerOpen(p.After)}
	}
	return g.Arbiter.ClaimOne(ctx, r)
}

// Claim is Arbiter.Claim.
func (g guard) Claim(ctx context.Context, rs []claim.Request) []arbiter.Answered {
	p := g.breaker.Admit(len(rs))
	if !p.Refused {
		return g.Arbiter.Claim(ctx, rs)
	}
	as, err := make([]arbiter.Answered, len(rs)), apierr.BreakerOpen(p.After)
	for i := range as {
		as[i].Err = err
	}
	return as
}

// ClaimWait is Arbiter.ClaimWait. A probe does not wait for its key: how long that
// takes says nothing about the store.
func (g guard) ClaimWait(ctx context.Context, r claim.Request, wait time.Duration, asking func()) arbiter.Answered {
	switch p := g.breaker.Admit(1); {
	case p.Refused:
		return arbiter.Answered{Err: apierr.BreakerOpen(p.After)}
	case p.Probe:
		asking()
		return g.Arbiter.ClaimOne(ctx, r)
	}
	return g.Arbiter.ClaimWait(ctx, r, wait, asking)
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
			if !s.arbiter.breaker.Away() || !s.spared(interceptor.CallFrom(ctx), spec) {
				return slotted(ctx, spec, stream)
			}
			return limited(func(ctx context.Context, spec connect.Spec, slot connect.ServerStream) error {
				return next(ctx, spec, slotless{slot, stream})
			})(ctx, spec, stream)
		}
	}
}

// spared reports whether a call asks the store for nothing while that is away. The
// claims of a tenant at its quotas are looked up first, which may take long.
func (s *Service) spared(call *interceptor.Call, spec connect.Spec) bool {
	t := call.Principal.Tenant
	if call.Method.Class != overload.Claim || s.cfg.Quotas == nil || t == nil {
		return call.Method.Class == overload.Claim
	}
	items := 1
	if spec.Procedure == warifuv1connect.ClaimServiceBatchClaimProcedure {
		items = claim.BatchItemsMax
	}
	limits := s.limits(t)
	standing := s.cfg.Quotas.Standing(t.ID, &limits, items)
	return !standing.Tight()
}

// slotless is the stream of a call that has a slot's stream and takes no slot,
// which it would when it receives.
type slotless struct {
	connect.ServerStream
	received connect.ServerStream
}

// Receive implements connect.ServerStream.
func (s slotless) Receive(msg any) error { return s.received.Receive(msg) }

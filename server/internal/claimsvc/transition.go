package claimsvc

import (
	"context"
	"sync"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/storage/claim"
)

// transition applies completions, extensions or releases. They count against the tenant's rate
// limit, but are never rejected for exceeding it.
func (s *Service) transition(ctx context.Context, cs *callState, ts []claim.Transition) []arbiter.Replied {
	s.charge(cs, len(ts))
	return s.applyTransitions(ctx, cs, ts)
}

func (s *Service) charge(cs *callState, items int) {
	if s.cfg.Quotas != nil {
		limits := s.limits(cs.Tenant)
		s.cfg.Quotas.ChargeItems(cs.Tenant.ID, &limits, items)
	}
}

func (s *Service) applyTransitions(ctx context.Context, cs *callState, ts []claim.Transition) []arbiter.Replied {
	rs := s.arbiter.Transition(ctx, ts)
	for i := range ts {
		s.noteReply(ctx, cs, &ts[i].Key, &rs[i])
		if s.cfg.Quotas != nil {
			s.cfg.Quotas.NoteTransition(cs.Tenant.ID, &ts[i], &rs[i].Reply)
		}
	}
	return rs
}

// noteReply reports a failure of the store, or that it has a record of the key.
func (s *Service) noteReply(ctx context.Context, cs *callState, key *claim.Key, r *arbiter.Replied) {
	switch {
	case r.Err != nil:
		apierr.NoteFailure(interceptor.CallFrom(ctx), r.Err)
	case r.Status == claim.OK:
		s.noteRecord(cs, key)
	}
}

var transitionScratch sync.Pool // holds *scratch[claim.Transition]

// runTransitionBatch is the shared body of BatchComplete and Extend.
func runTransitionBatch[M any](
	ctx context.Context, s *Service, cs *callState, kind claim.TransitionKind, items []M,
	check func(M, *claim.Transition) *fault.Fault, fail func(int, *fault.Fault), respond func(int, *claim.Reply),
) {
	b := batch[M, claim.Transition, arbiter.Replied]{
		scratchPool: &transitionScratch, validate: check,
		fail: func(i int, f *fault.Fault) {
			s.cfg.Meter.ItemFailed(interceptor.CallFrom(ctx), f)
			fail(i, f)
		},
		needsRevalidation: func() bool { return s.readGrants(ctx, cs) },
		execute:           func(ts []claim.Transition) []arbiter.Replied { return s.transition(ctx, cs, ts) },
		respond: func(i int, _ *claim.Transition, r *arbiter.Replied) *fault.Fault {
			s.cfg.Metrics.Transition(kind, r)
			if r.Err != nil {
				return apierr.ForWrite(r.Err)
			}
			respond(i, &r.Reply)
			return nil
		},
	}
	b.run(items)
}

package claimsvc

import (
	"context"

	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

// abandonOrReconcile handles the items of a Reconcile request. An attempt that never started is
// abandoned. That is a release, so the rate limit does not reject it. The other items are runs.
func (s *Service) abandonOrReconcile(ctx context.Context, cs *callState, items []wire.Run) []*reconcileResult {
	var abandons []claim.Transition
	var runs []wire.Run
	for i := range items {
		if c := &items[i].Claim; items[i].NotStarted {
			abandons = append(abandons, claim.Transition{Kind: claim.Abandon, Key: c.Key, Attempt: c.Attempt})
		} else {
			runs = append(runs, items[i])
		}
	}
	if len(abandons) == 0 {
		return s.reconcile(ctx, cs, items)
	}
	replies := s.applyTransitions(ctx, cs, abandons)
	// Clients repeat these items, so charging those that change nothing would block new claims.
	for i := range replies {
		if replies[i].Status == claim.OK {
			s.charge(cs, 1)
		}
	}
	var settled []*reconcileResult
	if len(runs) > 0 {
		settled = s.reconcile(ctx, cs, runs)
	}
	results := make([]*reconcileResult, len(items))
	for i := range items {
		if !items[i].NotStarted {
			results[i], settled = settled[0], settled[1:]
			continue
		}
		s.cfg.Metrics.Transition(claim.Abandon, &replies[0])
		results[i], replies = &reconcileResult{abandoned: replies[0].Reply, err: replies[0].Err}, replies[1:]
	}
	return results
}

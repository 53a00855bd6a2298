package claimsvc

import (
	"context"
	"sync"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
)

var (
	settlements = [claim.Settlements]warifuv1.Settlement{
		claim.RunCompleted: warifuv1.Settlement_SETTLEMENT_COMPLETED, claim.RunUnchanged: warifuv1.Settlement_SETTLEMENT_UNCHANGED,
		claim.RunRecorded: warifuv1.Settlement_SETTLEMENT_RECORDED, claim.RanTwice: warifuv1.Settlement_SETTLEMENT_RAN_TWICE,
		claim.RunConflict: warifuv1.Settlement_SETTLEMENT_CONFLICT, claim.MayRunTwice: warifuv1.Settlement_SETTLEMENT_MAY_RUN_TWICE,
		claim.CannotTell: warifuv1.Settlement_SETTLEMENT_CANNOT_TELL, claim.RunUnknown: warifuv1.Settlement_SETTLEMENT_UNKNOWN_RUN,
	}
)

type reconcileResult struct {
	settlement claim.Settlement
	record     claim.Record // the event's record before reconciliation changed it
	now        claim.Time
	finding    string
	abandoned  claim.Reply // set instead of the fields above if the client abandoned the attempt
	err        error
}

// Failed reports whether the item has an error.
func (r *reconcileResult) Failed() bool { return r.err != nil }

// Reconcile records unprotected runs, one per item. An invalid item does not fail the others.
//
// The rate limit applies: the client keeps rejected items in its journal and sends them again.
// Storage quotas do not apply, because an event that stayed unrecorded would run again.
func (s *Service) Reconcile(ctx context.Context, m *warifuv1.ReconcileRequest) (*warifuv1.ReconcileResponse, error) {
	call := interceptor.CallFrom(ctx)
	items := m.GetItems()
	if f := checkBatch(ctx, m, len(items)); f != nil {
		return nil, f
	}
	call.Items(len(items))
	results := make([]*warifuv1.ReconcileResult, len(items))
	cs := newCallState(ctx, s, call, items...)
	cs.PostGrant = true
	var digests []claim.Digest
	b := batch[*warifuv1.ReconcileItem, wire.Run, *reconcileResult]{
		scratchPool: &reconcileScratch,
		validate:    func(m *warifuv1.ReconcileItem, r *wire.Run) *fault.Fault { return cs.Run(m, r, &digests) },
		execute:     func(rs []wire.Run) []*reconcileResult { return s.abandonOrReconcile(ctx, cs, rs) },
		fail: func(i int, f *fault.Fault) {
			s.cfg.Meter.Refused(f)
			results[i] = &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Error{Error: f.Item(call.RequestID)}}
		},
		respond: func(i int, r *wire.Run, a **reconcileResult) *fault.Fault {
			if (*a).err != nil {
				return apierr.ForWrite((*a).err)
			}
			if !r.NotStarted {
				s.cfg.Stats.Reconciled(r.Evidence, (*a).settlement, cs.Now)
			}
			results[i] = &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Reconcile{Reconcile: (*a).message(items[i])}}
			return nil
		},
	}
	b.run(items)
	return &warifuv1.ReconcileResponse{Results: results, ProtocolVersion: wire.ProtocolVersion}, nil
}

var reconcileScratch sync.Pool // holds *scratch[wire.Run]

func (r *reconcileResult) message(m *warifuv1.ReconcileItem) *warifuv1.ReconcileAnswer {
	state, settlement := r.record.Effective(r.now), wire.Enum(settlements[:], r.settlement)
	switch {
	case r.abandoned.Status == claim.OK:
		state, settlement = r.abandoned.State, warifuv1.Settlement_SETTLEMENT_RELEASED
	case r.abandoned.Status == claim.Stale:
		state, settlement = r.abandoned.State, warifuv1.Settlement_SETTLEMENT_UNCHANGED
	case r.settlement == claim.RunCompleted || r.settlement == claim.RunRecorded:
		state = claim.Completed
	case r.record.Expired(r.now):
		state = claim.Absent
	}
	return &warifuv1.ReconcileAnswer{
		Settlement: settlement, Consumer: m.GetConsumer(), EventId: m.GetEventId(), AttemptId: m.GetAttemptId(),
		State: wire.State(state), FindingId: r.finding,
	}
}

// reconcile applies the rate limit, reconciles the admitted runs and raises their findings.
func (s *Service) reconcile(ctx context.Context, cs *callState, rs []wire.Run) []*reconcileResult {
	out := make([]*reconcileResult, len(rs))
	for i := range out {
		out[i] = &reconcileResult{}
	}
	n := len(rs)
	if s.cfg.Quotas != nil {
		limits := s.limits(cs.Tenant)
		admitted, after := s.cfg.Quotas.TakeItems(cs.Tenant.ID, &limits, n)
		if n = admitted; n < len(rs) {
			quotaErr := interceptor.QuotaFault(quota.ItemsExceeded(&limits, after))
			for i := n; i < len(rs); i++ {
				out[i].err = quotaErr
			}
		}
	}
	rc := reconciler{service: s, call: interceptor.CallFrom(ctx), state: cs, runs: rs[:n], out: out[:n]}
	rc.run(ctx)
	s.listRuns(ctx, cs, rs[:n], out[:n])
	s.raiseFindings(ctx, cs, rs[:n], out[:n])
	return out
}

package server

import (
	"context"
	"fmt"
	"sync"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
)

const (
	limitEvidence    = "EVIDENCE_RAN or EVIDENCE_MAY_HAVE_RUN"
	limitRunAttempt  = "required, the attempt that ran: a UUID other than nil, 36 characters or 32 hexadecimal digits"
	limitNotFinished = "only with EVIDENCE_RAN"
)

var limitRanAt = fmt.Sprintf("required: a valid time after 1970-01-01T00:00:00Z, at most %v in the future", claim.SkewMax)

var (
	evidences = [...]warifuv1.Evidence{
		claim.MayHaveRun: warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN, claim.Ran: warifuv1.Evidence_EVIDENCE_RAN,
	}
	settlements = [claim.Settlements]warifuv1.Settlement{
		claim.RunCompleted: warifuv1.Settlement_SETTLEMENT_COMPLETED, claim.RunUnchanged: warifuv1.Settlement_SETTLEMENT_UNCHANGED,
		claim.RunRecorded: warifuv1.Settlement_SETTLEMENT_RECORDED, claim.RanTwice: warifuv1.Settlement_SETTLEMENT_RAN_TWICE,
		claim.RunConflict: warifuv1.Settlement_SETTLEMENT_CONFLICT, claim.MayRunTwice: warifuv1.Settlement_SETTLEMENT_MAY_RUN_TWICE,
		claim.CannotTell: warifuv1.Settlement_SETTLEMENT_CANNOT_TELL, claim.RunUnknown: warifuv1.Settlement_SETTLEMENT_UNKNOWN_RUN,
	}
)

// journaled is one valid item: a run, and when it was.
type journaled struct {
	claim.Run
	at claim.Time
}

// reconciled is what became of one.
type reconciled struct {
	settlement claim.Settlement
	record     claim.Record // as it was read; of no use where the run was written
	now        claim.Time
	finding    string
	err        error
}

// Failed implements the answer of a batch.
func (r *reconciled) Failed() bool { return r.err != nil }

// Reconcile settles runs that nobody had granted, one by one. An invalid item has
// its own error and the others are settled.
//
// Items are charged to the tenant's rate, and those over it are refused: a journal
// keeps. Quotas of levels refuse nothing: what ran and is not recorded runs again.
func (s *claims) Reconcile(ctx context.Context, m *warifuv1.ReconcileRequest) (*warifuv1.ReconcileResponse, error) {
	call := interceptor.CallFrom(ctx)
	items := m.GetItems()
	if f := checkBatch(ctx, m, len(items)); f != nil {
		return nil, f
	}
	call.Items(len(items))
	results := make([]*warifuv1.ReconcileResult, len(items))
	e := s.edge(call)
	e.begun = true
	var digests []claim.Digest
	b := batch[*warifuv1.ReconcileItem, journaled, *reconciled]{
		rooms: &reconcileRooms,
		check: func(m *warifuv1.ReconcileItem, r *journaled) *fault.Fault { return e.run(m, r, &digests) },
		ask:   func(rs []journaled) []*reconciled { return s.reconcile(ctx, e, rs) },
		fail: func(i int, f *fault.Fault) {
			s.metrics.meter.Refused(f)
			results[i] = &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Error{Error: f.Item(call.RequestID)}}
		},
		settle: func(i int, r *journaled, a **reconciled) *fault.Fault {
			if (*a).err != nil {
				return writeFault((*a).err)
			}
			s.reconciled[r.Evidence][(*a).settlement].Inc()
			results[i] = &warifuv1.ReconcileResult{Result: &warifuv1.ReconcileResult_Reconcile{Reconcile: (*a).message(items[i])}}
			return nil
		},
	}
	b.run(items)
	return &warifuv1.ReconcileResponse{Results: results, ProtocolVersion: protocolVersion}, nil
}

var reconcileRooms sync.Pool // of *room[journaled]

// run checks one item and writes it to r. Digests that a consumer requires now it
// may not have required then.
func (e *edge) run(m *warifuv1.ReconcileItem, r *journaled, digests *[]claim.Digest) (f *fault.Fault) {
	c := &r.Claim
	if c.Key, f = e.key(m.GetConsumer(), m.GetEventId()); f != nil {
		return f
	}
	var ok bool
	if c.Attempt, ok = parseAttempt(m.GetAttemptId()); !ok {
		return fault.Invalid("attempt_id", limitRunAttempt)
	}
	if len(m.GetDigests()) > 0 {
		if f = e.digests(m.GetDigests(), c, digests); f != nil {
			return f
		}
	}
	if r.at = claim.FromTime(m.GetRanAt().AsTime()); !m.GetRanAt().IsValid() || r.at <= 0 || r.at > e.now.Add(claim.SkewMax) {
		return fault.Invalid("ran_at", limitRanAt)
	}
	p := e.consumer
	c.Policy, c.AcceptNoCommonScheme, c.Lease = p.Policy, p.AcceptNoCommonScheme, p.LeaseDefault
	c.InsertBefore = p.History.InsertBefore(r.at, 0) // the run's own time, which nothing has skewed
	switch m.GetEvidence() {
	case warifuv1.Evidence_EVIDENCE_RAN:
		r.Evidence = claim.Ran
		left, f := e.left(m.GetCompletion())
		if f != nil {
			return f
		}
		c.Record = left.RanAlone(r.at)
		return nil
	case warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN:
		if m.GetCompletion() != nil {
			return fault.Invalid("completion", limitNotFinished)
		}
		r.Evidence = claim.MayHaveRun
		return nil
	case warifuv1.Evidence_EVIDENCE_UNSPECIFIED:
	}
	return fault.Invalid("evidence", limitEvidence)
}

// left is what a run left, as far as its client knows.
func (e *edge) left(m *warifuv1.Completion) (*claim.Completion, *fault.Fault) {
	switch {
	case m == nil:
		return &claim.Completion{Outcome: claim.Succeeded, Omitted: claim.RanUnprotected}, nil
	case m.GetResultOmitted() != warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED:
		c, f := completionWithin(claim.ResultBytesMax, m, "completion")
		if f == nil && len(c.Body) > int(e.consumer.Policy.ResultBytesMax) {
			c = c.Without(claim.TooLarge) // a run that is not recorded runs again
		}
		return c, f
	case len(m.GetResult()) != 0:
		return nil, fault.Invalid("completion.result", limitOmittedBody)
	case len(m.GetResultSha256()) != 0:
		return nil, fault.Invalid("completion.result_sha256", limitSumAlone)
	}
	c, f := e.completion(&warifuv1.Completion{
		Outcome: m.GetOutcome(), ContentType: m.GetContentType(), Metadata: m.GetMetadata(),
	}, "completion")
	if f != nil {
		return nil, f
	}
	c.Omitted, c.Sum = claim.RanUnprotected, [len(c.Sum)]byte{}
	return c, nil
}

// message is the answer to an item.
func (r *reconciled) message(m *warifuv1.ReconcileItem) *warifuv1.ReconcileAnswer {
	state := r.record.Effective(r.now)
	switch {
	case r.settlement == claim.RunCompleted || r.settlement == claim.RunRecorded:
		state = claim.Completed
	case r.record.Expired(r.now):
		state = claim.Absent
	}
	return &warifuv1.ReconcileAnswer{
		Settlement: word(settlements[:], r.settlement), Consumer: m.GetConsumer(), EventId: m.GetEventId(), AttemptId: m.GetAttemptId(),
		State: word(states[:], state), FindingId: r.finding,
	}
}

// reconcile charges the runs, settles those that the tenant's rate lets through,
// and raises what came of them.
func (s *Server) reconcile(ctx context.Context, e *edge, rs []journaled) []*reconciled {
	out := make([]*reconciled, len(rs))
	for i := range out {
		out[i] = &reconciled{}
	}
	n := len(rs)
	if s.quotas != nil {
		limits := s.limits(e.tenant)
		admitted, after := s.quotas.TakeItems(e.tenant.ID, &limits, n)
		if n = admitted; n < len(rs) {
			over := interceptor.QuotaFault(quota.ItemsExceeded(&limits, after))
			for i := n; i < len(rs); i++ {
				out[i].err = over
			}
		}
	}
	w := reconciling{server: s, call: interceptor.CallFrom(ctx), edge: e, runs: rs[:n], out: out[:n]}
	w.settle(ctx)
	s.raise(ctx, e, rs[:n], out[:n])
	return out
}

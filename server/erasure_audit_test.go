package server_test

import (
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// An event's reference, which stands for its idempotency key, is its ID followed by "-reference".
func TestErasureKeepsAuditEntriesWithoutTheEvent(t *testing.T) {
	t.Parallel()
	for name, newStore := range map[string]func(*testing.T) *dumpableStore{"embedded": newEmbeddedStore, "postgres": newPostgresStore} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStore(t)
			wantAudit := func(present, absent []string) {
				t.Helper()
				_, audit := s.dump()
				for _, text := range present {
					if containing(audit, text) == nil {
						t.Errorf("%s is not in the audit log", text)
					}
				}
				for _, text := range absent {
					for _, row := range containing(audit, text) {
						t.Errorf("%s remains in %.600q", text, row)
					}
				}
			}
			erased := []string{"a-KEPT", "b-KEPT", "c-KEPT", "d-KEPT", "x-KEPT", "-reference was"}
			s.serve("fill", actOnEvents)
			wantAudit(erased, nil)

			s.serve("erase", func(in *runningServer) {
				for _, letter := range []string{"a", "b", "c", "d", "x"} {
					k := eventKey(keptID, "KEPT", letter)
					res := orPanic(warifuv1connect.NewErasureServiceClient(in.connectClient("KEPT")).EraseEvent(in.t.Context(), &warifuv1.EraseEventRequest{
						Consumer: k.Consumer, EventId: k.EventID, ExpectedFence: int64(in.record(k).Fence), Reason: "asked to drop " + k.EventID,
					}))
					if letter == "x" && !res.GetTracesFound() {
						in.t.Errorf("erasure = %v, want traces of an event that only the audit log names", res)
					}
				}
			})
			kept := []string{
				"claim.assign", "claim.complete", "claim.forget", "finding.update", "KEPT-consumer/[erased]", "asked to drop [erased]",
				"[erased] was paid", "KEPT-assignee", "KEPT-consumer/f-KEPT", "f-KEPT-reference", "e-KEPT",
			}
			wantAudit(kept, erased)

			s.serve("finish", func(in *runningServer) {
				in.auditReason("a-KEPT-reference was written late")
				in.clock.Advance(claim.SweepGrace)
				in.awaitJobs()
			})
			wantAudit(append(kept, "claim.erase.done", "[erased] was written late"), erased)
			s.wantDump("e-KEPT-result", "a-KEPT b-KEPT c-KEPT d-KEPT x-KEPT")
		})
	}
}

// actOnEvents leaves each kind of audit entry that can name an event.
func actOnEvents(in *runningServer) {
	ctx := in.t.Context()
	in.populateTenant("KEPT")
	b, f := eventKey(keptID, "KEPT", "b"), eventKey(keptID, "KEPT", "f")
	orPanic(in.adminClient("KEPT").ResolveClaim(ctx, &warifuv1.ResolveClaimRequest{
		Consumer: b.Consumer, EventId: b.EventID, ExpectedFence: int64(in.record(b).Fence), ExpectedState: warifuv1.State_STATE_IN_DOUBT,
		Resolution: warifuv1.Resolution_RESOLUTION_COMPLETE, Completion: &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED},
		Reason: "b-KEPT-reference was paid",
	}))
	orPanic(in.adminClient("KEPT").ResolveClaim(ctx, &warifuv1.ResolveClaimRequest{
		Consumer: f.Consumer, EventId: f.EventID, ExpectedFence: int64(in.record(f).Fence), ExpectedState: warifuv1.State_STATE_IN_DOUBT,
		Resolution: warifuv1.Resolution_RESOLUTION_RETRY, Reason: "r",
	}))
	for _, finding := range orPanic(in.tenantAdmin("KEPT").ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: "reconcile."})).GetFindings() {
		orPanic(in.tenantAdmin("KEPT").UpdateFinding(ctx, &warifuv1.UpdateFindingRequest{
			Id: finding.GetId(), State: warifuv1.FindingState_FINDING_STATE_RESOLVED, Change: changeAtVersion(finding.GetVersion()),
		}))
	}
	in.auditReason("a-KEPT-reference was late, and so was c-KEPT-reference")
	in.audit(registry.AuditEntry{Action: "claim.forget", Target: "KEPT-consumer/x-KEPT"}) // its record has been swept
}

func (in *runningServer) auditReason(reason string) {
	in.audit(registry.AuditEntry{Action: "consumer.put", Reason: reason})
}

func (in *runningServer) audit(e registry.AuditEntry) {
	e.Tenant, e.Actor = keptID, "test"
	orPanic(in.driver.Registry().Apply(in.t.Context(), registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{e}}))
}

package server_test

import (
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage/registry"
)

// A finding is a problem recorded for an operator. This kind reports that a consumer has claims
// in doubt, whose lease expired without a completion. It cannot be resolved while the consumer
// has such claims ("waits"), or reopened when it has none ("settled").
func TestInDoubtFindingCannotContradictItsClaims(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		const (
			open     = warifuv1.FindingState_FINDING_STATE_OPEN
			assigned = warifuv1.FindingState_FINDING_STATE_ASSIGNED
			resolved = warifuv1.FindingState_FINDING_STATE_RESOLVED
		)
		r.createAcme("waits", "settled")
		r.takeLease("waits", "e")
		r.clock.Advance(time.Minute) // the lease expires
		r.takeLease("settled", "live")
		acme, _ := r.dir.Tenant("acme")
		for _, c := range []struct {
			consumer string
			from     registry.FindingState
			to       warifuv1.FindingState
			refused  bool
		}{
			{"waits", registry.FindingOpen, resolved, true},
			{"waits", registry.FindingAssigned, resolved, true},
			{"waits", registry.FindingOpen, assigned, false},
			{"waits", registry.FindingResolved, open, false},
			{"settled", registry.FindingOpen, resolved, false},
			{"settled", registry.FindingResolved, resolved, false},
			{"settled", registry.FindingResolved, open, true},
			{"settled", registry.FindingResolved, assigned, true},
		} {
			f := registry.Finding{ID: registry.NewID(), Tenant: acme.ID, Kind: doubt.FindingKind, Consumer: c.consumer, State: c.from, Assignee: "kim"}
			r.putFindings([]registry.Finding{f})
			for _, dryRun := range []bool{true, false} {
				change := changeAtVersion(1)
				change.DryRun = dryRun
				_, err := r.tenantAdmin("platform").UpdateFinding(r.t.Context(), &warifuv1.UpdateFindingRequest{Id: f.ID.String(), State: c.to, Assignee: "kim", Change: change})
				if c.refused {
					wantRefused(r.t, err, warifuv1.Reason_REASON_PRECONDITION)
				} else if err != nil {
					r.t.Errorf("%+v: UpdateFinding = %v, want nil", c, err)
				}
			}
		}
	})
}

package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage/registry"
)

// A finding is a problem report that a server stores for operators. readFindings copies those about
// handlers that ran without a grant to the ledger, which records what happened in the simulation.
func (o *operator) readFindings(ctx context.Context) error {
	for req := (&warifuv1.ListFindingsRequest{Tenant: tenantName}); ; {
		page, err := o.tenants.ListFindings(ctx, req)
		if err != nil {
			return fmt.Errorf("list the findings: %w", err)
		}
		for _, f := range page.GetFindings() {
			var details struct {
				Attempt string `json:"attempt_id"`
				Other   string `json:"other"`
			}
			if strings.HasPrefix(f.GetKind(), settle.KindPrefix) && json.Unmarshal([]byte(f.GetDetails()), &details) == nil {
				o.sim.ledger.finding(recordKey{f.GetConsumer(), f.GetEventId()}, f.GetKind(), details.Attempt, details.Other)
			}
		}
		req.PageToken = page.GetNextPageToken()
		if req.GetPageToken() == "" {
			return nil
		}
	}
}

// This tests the simulation's own operator. The balancer sends each page's request to any server, so the
// servers must accept each other's page tokens.
func TestOperatorReadsEveryPageOfFindingsFromSeveralServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const findings = 1000
		s := &service{name: "orders"}
		e := &event{name: "e", service: s}
		sim := newSimulation(t, &plan{random: newRandom(1), servers: 3, events: []*event{e}})
		ctx := sim.startServers()
		defer sim.close()
		sim.operator.setUp(ctx)
		sim.ledger.sent(e, e.name)
		for i := range findings {
			f := registry.Finding{
				ID: registry.NewID(), Tenant: 1, Kind: settle.KindPrefix + "ran_twice", State: registry.FindingOpen,
				Consumer: s.name, EventID: e.name, Details: fmt.Appendf(nil, `{"attempt_id":"%d"}`, i),
			}
			_, err := sim.sharedStore.Registry.Apply(ctx, registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(f)}})
			sim.check(err)
		}

		sim.check(sim.operator.readFindings(ctx))

		for i := range findings {
			if !sim.ledger.histories[0].hasFinding(&run{attempt: fmt.Sprint(i)}) {
				t.Fatalf("the operator did not see finding %d", i)
			}
		}
	})
}

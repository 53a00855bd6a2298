package server_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/registry"
)

// createClaimsInDoubt creates the tenant "acme" with claims in doubt, and returns their fences.
// Under the policy HOLD, a claim whose lease expires is in doubt until an operator resolves it.
func (in *installation) createClaimsInDoubt(events ...string) map[string]int64 {
	in.t.Helper()
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}, "resolver": {"resolve", "read"}, "admin": {"admin:tenant"}})
	_, err := in.tenantAdmin("admin").PutConsumer(in.t.Context(), &warifuv1.PutConsumerRequest{
		Name: "orders", Policy: &warifuv1.ConsumerPolicy{OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD}, Change: changeAtVersion(0),
	})
	if err != nil {
		in.t.Fatal(err)
	}
	fences := map[string]int64{}
	for _, event := range events {
		res, err := in.client("acme").Claim(in.t.Context(), claimRequest(event, attemptA))
		if err != nil {
			in.t.Fatal(err)
		}
		fences[event] = res.GetGrant().GetFence()
	}
	in.clock.Advance(time.Hour)
	return fences
}

// listAssignments returns the assignments that a key sees as text, or the error's reason.
func (in *installation) listAssignments(key string, m *warifuv1.ListAssignmentsRequest) string {
	in.t.Helper()
	res, err := in.adminClient(key).ListAssignments(in.t.Context(), m)
	if err != nil {
		return errorInfo(in.t, err).GetReason().String()
	}
	all := make([]string, 0, len(res.GetAssignments()))
	for _, a := range res.GetAssignments() {
		if !a.GetAssignedTime().AsTime().Equal(in.clock.Now()) {
			in.t.Errorf("assigned at %v, want now", a.GetAssignedTime().AsTime())
		}
		all = append(all, fmt.Sprint(a.GetConsumer(), "/", a.GetEventId(), " ", a.GetFence(), " ", a.GetAssignee()))
	}
	return strings.Join(all, ", ")
}

// An assignment names the person who is to resolve a claim in doubt. Each change is audited.
// Keys of other consumers and tenants see no assignment.
func TestAssignmentLastsUntilReassignedClearedOrResolved(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	fences := in.createClaimsInDoubt("a", "b")
	assign := func(event, assignee string) {
		t.Helper()
		_, err := in.adminClient("resolver").AssignClaim(t.Context(), &warifuv1.AssignClaimRequest{
			Consumer: "orders", EventId: event, ExpectedFence: fences[event], Assignee: assignee, Reason: "on call",
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	wantAssignments := func(want string) {
		t.Helper()
		for _, key := range []string{"resolver", "acme"} {
			if got := in.listAssignments(key, &warifuv1.ListAssignmentsRequest{}); got != want {
				t.Errorf("%s sees %q, want %q", key, got, want)
			}
		}
	}
	wantAssignments("")
	assign("a", "Ann")
	wantAssignments(fmt.Sprintf("orders/a %d Ann", fences["a"]))
	assign("a", "Bo")
	assign("a", "Bo")
	wantAssignments(fmt.Sprintf("orders/a %d Bo", fences["a"]))
	narrow, err := in.tenantAdmin("admin").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{Scopes: []string{"read", "resolve"}, ConsumerPrefix: "pay-", Change: changeAtVersion(0)})
	if err != nil {
		t.Fatal(err)
	}
	in.keys["narrow"] = narrow.GetSecret()
	if got := in.listAssignments("narrow", &warifuv1.ListAssignmentsRequest{}); got != "" {
		t.Errorf("a key for other consumers sees %s, want nothing", got)
	}
	if got := in.listAssignments("shop", &warifuv1.ListAssignmentsRequest{}); got != "" {
		t.Errorf("another tenant sees %s, want nothing", got)
	}
	if got := in.listAssignments("shop", &warifuv1.ListAssignmentsRequest{Tenant: "acme"}); got != "REASON_NOT_FOUND" {
		t.Errorf("another tenant that names acme gets %s, want REASON_NOT_FOUND", got)
	}
	if got := in.listAssignments("platform", &warifuv1.ListAssignmentsRequest{Tenant: "acme"}); !strings.Contains(got, "Bo") {
		t.Errorf("the platform sees %q, want Bo's assignment", got)
	}
	assign("a", "")
	wantAssignments("")
	assign("b", "Bo")
	_, err = in.adminClient("resolver").ResolveClaims(t.Context(), &warifuv1.ResolveClaimsRequest{
		Consumer: "orders", States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}, Action: warifuv1.BulkAction_BULK_ACTION_RETRY, Reason: "again",
	})
	if err != nil {
		t.Fatal(err)
	}
	wantAssignments("")
	log, err := in.tenantAdmin("admin").ListAudit(t.Context(), &warifuv1.ListAuditRequest{})
	if err != nil {
		t.Fatal(err)
	}
	// The test called assign five times.
	var entries []string
	for _, e := range log.GetEntries() {
		if e.GetAction() == "claim.assign" {
			entries = append(entries, e.GetTarget()+" "+e.GetReason()+" "+e.GetAfter())
		}
	}
	if len(entries) != 5 || !strings.HasPrefix(entries[0], "orders/b on call ") || !strings.Contains(entries[0], `"Bo"`) {
		t.Errorf("audit entries = %q, want 5, the newest assigning orders/b to Bo", entries)
	}
}

func TestInvalidAssignmentIsRejectedAndNotStored(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	fences := in.createClaimsInDoubt("a", "done")
	_, err := in.adminClient("resolver").ResolveClaim(t.Context(), &warifuv1.ResolveClaimRequest{
		Consumer: "orders", EventId: "done", ExpectedFence: fences["done"], ExpectedState: warifuv1.State_STATE_IN_DOUBT,
		Resolution: warifuv1.Resolution_RESOLUTION_COMPLETE, Completion: succeeded("x"), Reason: "r",
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, row := range map[string]struct {
		change func(*warifuv1.AssignClaimRequest)
		key    string
		want   string
	}{
		"already resolved":      {func(m *warifuv1.AssignClaimRequest) { m.EventId, m.ExpectedFence = "done", fences["done"] }, "resolver", "REASON_CONFLICT "},
		"another fence":         {func(m *warifuv1.AssignClaimRequest) { m.ExpectedFence++ }, "resolver", "REASON_CONFLICT "},
		"unknown event":         {func(m *warifuv1.AssignClaimRequest) { m.EventId = "none" }, "resolver", "REASON_NOT_FOUND "},
		"no fence":              {func(m *warifuv1.AssignClaimRequest) { m.ExpectedFence = 0 }, "resolver", "REASON_INVALID_FIELD expected_fence"},
		"no reason":             {func(m *warifuv1.AssignClaimRequest) { m.Reason = "" }, "resolver", "REASON_INVALID_FIELD reason"},
		"a long name":           {func(m *warifuv1.AssignClaimRequest) { m.Assignee = strings.Repeat("n", 129) }, "resolver", "REASON_INVALID_FIELD assignee"},
		"a newline in the name": {func(m *warifuv1.AssignClaimRequest) { m.Assignee = "a\nb" }, "resolver", "REASON_INVALID_FIELD assignee"},
		"no resolve scope":      {func(*warifuv1.AssignClaimRequest) {}, "acme", "REASON_PERMISSION_DENIED "},
		"another tenant":        {func(m *warifuv1.AssignClaimRequest) { m.Tenant = "shop" }, "resolver", "REASON_NOT_FOUND "},
	} {
		m := &warifuv1.AssignClaimRequest{Consumer: "orders", EventId: "a", ExpectedFence: fences["a"], Assignee: "Ann", Reason: "r"}
		row.change(m)
		_, err := in.adminClient(row.key).AssignClaim(t.Context(), m)
		if err == nil {
			t.Errorf("%s: AssignClaim succeeded, want an error", name)
			continue
		}
		if got := errorInfo(t, err).GetReason().String() + " " + errorInfo(t, err).GetField(); got != row.want {
			t.Errorf("%s: reason and field = %q, want %q", name, got, row.want)
		}
	}
	if got := in.listAssignments("resolver", &warifuv1.ListAssignmentsRequest{}); got != "" {
		t.Errorf("assignments = %s, want none", got)
	}
}

// The limit is what one list call returns. Existing assignments can still change.
func TestAssignmentsAreBounded(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	fences := in.createClaimsInDoubt("a", "b")
	assign := func(event, who string) error {
		_, err := in.adminClient("resolver").AssignClaim(t.Context(), &warifuv1.AssignClaimRequest{
			Consumer: "orders", EventId: event, ExpectedFence: fences[event], Assignee: who, Reason: "r",
		})
		return err
	}
	if err := assign("a", "Ann"); err != nil {
		t.Fatal(err)
	}
	acme, ok := in.dir.Tenant("acme")
	if !ok {
		t.Fatal("the tenant acme does not exist")
	}
	// Assignments are stored as notes. With Ann's, these reach the limit.
	for i := range registry.NotesMax - 1 {
		if err := in.registryStore.PutNote(t.Context(), fmt.Sprintf("%sassigned/%d", registry.TenantNotes(acme.ID), i), []byte("{}"), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	mustFailWith(t, assign("b", "Ann"), warifuv1.Reason_REASON_PRECONDITION)
	if err := assign("b", ""); err != nil {
		t.Errorf("clear an unassigned claim at the limit: %v", err)
	}
	if err := errors.Join(assign("a", "Bo"), assign("a", ""), assign("b", "Ann")); err != nil {
		t.Error(err)
	}
}

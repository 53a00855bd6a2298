package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func (in *installation) claimFileClient(key string) warifuv1connect.ClaimFileServiceClient {
	return warifuv1connect.NewClaimFileServiceClient(in.connectClient(key))
}

// decidedFile exports the claims in doubt, which wait for an operator, as a CSV file. It fills
// in each row's first column, the operator's action.
func (in *installation) decidedFile(key string, actions ...string) []byte {
	page := orPanic(in.claimFileClient(key).ExportClaimFile(in.t.Context(), &warifuv1.ExportClaimFileRequest{}))
	lines := strings.SplitAfter(string(page.GetData()), "\n")
	for i, action := range actions {
		lines[i+1] = action + lines[i+1]
	}
	return []byte(strings.Join(lines, ""))
}

// wantRowStatuses sends a file and checks the statuses of its rows.
func (in *installation) wantRowStatuses(key string, m *warifuv1.ResolveClaimFileRequest, want string) {
	in.t.Helper()
	m.Last, m.Reason = true, "a file"
	res := orPanic(in.claimFileClient(key).ResolveClaimFile(in.t.Context(), m))
	var got []string
	for _, row := range res.GetRows() {
		got = append(got, strings.TrimPrefix(row.GetStatus().String(), "ROW_STATUS_"))
	}
	if strings.Join(got, " ") != want {
		in.t.Fatalf("got %v, want %s", res.GetRows(), want)
	}
}

func (in *installation) auditedFromFile() (entries []string) {
	for _, e := range orPanic(in.tenantAdmin("admin").ListAudit(in.t.Context(), &warifuv1.ListAuditRequest{PageSize: 500})).GetEntries() {
		if e.GetReason() == "a file" {
			entries = append(entries, e.GetAction()+" "+e.GetTarget())
		}
	}
	slices.Sort(entries)
	return entries
}

// A row is MOVED_ON if its claim has changed since the export. One invalid row
// keeps the whole file from being applied.
func TestClaimFileAppliesEachRowOnceUnlessItsClaimMovedOn(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	fences := in.createClaimsInDoubt("a", "b", "c", "d", "e", "f")
	file := in.decidedFile("acme", "resolve", "retry", "reject", "", "resolve", "skip")
	if strings.Contains(string(file), "1970-") {
		t.Errorf("a time is missing:\n%s", file)
	}
	// Give the first row a result and a content type.
	file = []byte(strings.Replace(string(file), ",1,,,", ",1,text:007,text/plain,", 1))
	// Claim e runs again and is in doubt again, so only its fencing token differs from the export.
	orPanic(in.adminClient("resolver").ResolveClaim(t.Context(), &warifuv1.ResolveClaimRequest{
		Consumer: "orders", EventId: "e", Resolution: warifuv1.Resolution_RESOLUTION_RETRY, ExpectedFence: fences["e"], ExpectedState: warifuv1.State_STATE_IN_DOUBT, Reason: "r",
	}))
	in.mustDecide("acme", claimRequest("e", attemptB), warifuv1.Decision_DECISION_GRANTED)
	in.clock.Advance(time.Hour)

	in.wantRowStatuses("resolver", &warifuv1.ResolveClaimFileRequest{Data: file, DryRun: true}, "READY READY READY SKIPPED MOVED_ON SKIPPED")
	in.wantRowStatuses("resolver", &warifuv1.ResolveClaimFileRequest{Data: slices.Concat(file, []byte("retry,x\n"))}, "READY READY READY SKIPPED MOVED_ON SKIPPED INVALID")
	if entries := in.auditedFromFile(); entries != nil {
		t.Fatalf("a dry run or an invalid file changed %v", entries)
	}
	in.wantRowStatuses("resolver", &warifuv1.ResolveClaimFileRequest{Data: file}, "CHANGED CHANGED CHANGED SKIPPED MOVED_ON SKIPPED")
	resultOf := func(event string) string {
		r := orPanic(in.client("acme").Claim(t.Context(), claimRequest(event, attemptB))).GetResult()
		return fmt.Sprintf("%v %s %s", r.GetOutcome(), r.GetContentType(), r.GetResult())
	}
	if a, c := resultOf("a"), resultOf("c"); a != "OUTCOME_SUCCEEDED text/plain 007" || c != "OUTCOME_REJECTED  " {
		t.Errorf("duplicates of a and c get %q and %q, want the file's result and a rejection", a, c)
	}
	in.mustDecide("acme", claimRequest("b", attemptB), warifuv1.Decision_DECISION_GRANTED)
	in.clock.Advance(time.Hour)

	// Send the file again. The default action applies to d, whose action is empty.
	in.wantRowStatuses("resolver", &warifuv1.ResolveClaimFileRequest{Data: file, DefaultAction: warifuv1.RowAction_ROW_ACTION_RETRY},
		"ALREADY_RESOLVED ALREADY_RESOLVED ALREADY_RESOLVED CHANGED MOVED_ON SKIPPED")
	want := []string{"claim.complete orders/a", "claim.complete orders/c", "claim.retry orders/b", "claim.retry orders/d"}
	if got := in.auditedFromFile(); !slices.Equal(got, want) {
		t.Errorf("audited %v, want %v", got, want)
	}
	for _, event := range []string{"b", "e", "f"} {
		in.mustDecide("acme", claimRequest(event, attemptA), warifuv1.Decision_DECISION_IN_DOUBT)
	}
}

func TestClaimFileCanBeResentAfterAPartialFailure(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createClaimsInDoubt("a", "b")
	m := &warifuv1.ResolveClaimFileRequest{Data: in.decidedFile("acme", "resolve", "retry"), Last: true, Reason: "a file"}
	// The store fails once the second row has been audited.
	in.injectFaults(func(context.Context, storagetest.Call) (f storagetest.Fault) {
		if orPanic(in.registryStore.Audit(t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: 1})).Entries[0].Action == "claim.retry" {
			f.Before = storage.ErrUnavailable
		}
		return f
	})
	_, err := in.claimFileClient("resolver").ResolveClaimFile(t.Context(), m)
	mustFailWith(t, err, warifuv1.Reason_REASON_OUTCOME_UNKNOWN)
	in.injectFaults(nil)
	in.wantRowStatuses("resolver", m, "ALREADY_RESOLVED CHANGED")
}

func TestClaimFileIsLimitedToTheKeysTenantAndPrefix(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createClaimsInDoubt("a")
	file := in.decidedFile("acme", "resolve")
	in.createTenant("globex", map[string][]string{"globex": {"read", "resolve"}})
	in.keys["prefix"] = orPanic(in.tenantAdmin("admin").CreateKey(t.Context(), &warifuv1.CreateKeyRequest{
		Scopes: []string{"read", "resolve"}, ConsumerPrefix: "pay", Change: changeAtVersion(0),
	})).GetSecret()
	for _, key := range []string{"globex", "prefix"} {
		in.wantRowStatuses(key, &warifuv1.ResolveClaimFileRequest{Data: file}, "INVALID")
		if page, _ := in.claimFileClient(key).ExportClaimFile(t.Context(), &warifuv1.ExportClaimFileRequest{Consumer: "orders"}); page.GetClaims() != 0 {
			t.Errorf("key %s exports %s, want no claims", key, page.GetData())
		}
	}
	// The second copy's header line is an invalid row.
	in.wantRowStatuses("resolver", &warifuv1.ResolveClaimFileRequest{Data: slices.Concat(file, file)}, "READY INVALID")
	in.wantRowStatuses("platform", &warifuv1.ResolveClaimFileRequest{Tenant: "acme", Data: file}, "CHANGED")
}

package server_test

import (
	"slices"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// Labels are sorted and audited. A client with only the claim scope sees them too.
func TestLabelsAreReturnedWithoutChangingThePolicyVersion(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}, "acme": {"claim"}})
	a := in.tenantAdmin("admin")
	put := func(version int64, labels ...string) *warifuv1.Consumer {
		t.Helper()
		res, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Labels: labels, Change: changeAtVersion(version)})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetConsumer()
	}
	wantClientLabels := func(what string, want ...string) string {
		t.Helper()
		policy, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
		if err != nil || !slices.Equal(policy.GetLabels(), want) {
			t.Errorf("%s: GetPolicy's labels = %q, %v; want %q", what, policy.GetLabels(), err, want)
		}
		return policy.GetVersion()
	}
	old := put(0)
	version := wantClientLabels("at first")
	labeled := put(1, "stock", "loadtest")
	sorted := []string{"loadtest", "stock"}
	if !slices.Equal(labeled.GetLabels(), sorted) || labeled.GetPolicyVersion() != old.GetPolicyVersion() || labeled.GetVersion() != 2 {
		t.Errorf("consumer = %v after %v, want sorted labels, version 2 and the same policy version", labeled, old)
	}
	if wantClientLabels("labelled", sorted...) != version {
		t.Error("labels change the version of the policy")
	}
	got, err := a.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	list, listErr := a.ListConsumers(ctx, &warifuv1.ListConsumersRequest{})
	if err != nil || listErr != nil || !slices.Equal(got.GetConsumer().GetLabels(), sorted) || !slices.Equal(list.GetConsumers()[0].GetLabels(), sorted) {
		t.Errorf("GetConsumer = %v, %v; ListConsumers = %v, %v; want the sorted labels in both", got, err, list, listErr)
	}
	if put(2, "stock"); wantClientLabels("one removed", "stock") != version {
		t.Error("labels change the version of the policy")
	}
	log, err := a.ListAudit(ctx, &warifuv1.ListAuditRequest{})
	if err != nil {
		t.Fatal(err)
	}
	last := log.GetEntries()[0]
	if !strings.Contains(last.GetBefore(), "loadtest") || strings.Contains(last.GetAfter(), "loadtest") || !strings.Contains(last.GetAfter(), "stock") {
		t.Errorf("audit entry = %v, want the removal of loadtest", last)
	}
	if _, err := a.DeleteConsumer(ctx, &warifuv1.DeleteConsumerRequest{Name: "orders", Change: changeAtVersion(3)}); err != nil {
		t.Fatal(err)
	}
	wantClientLabels("no longer declared")
}

func TestInvalidLabelsAreAllReportedAndNothingIsStored(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	many := make([]string, 17)
	for i := range many {
		many[i] = "l" + string(rune('a'+i))
	}
	for name, row := range map[string]struct {
		labels     []string
		wantErrors []string
	}{
		"several errors": {[]string{"ok", "Not", "ok", "-x"}, []string{"labels[1] must be", "labels[2] repeats labels[0]", "labels[3] must be"}},
		"too many":       {many, []string{"17 labels; the limit is 16"}},
		"long":           {[]string{strings.Repeat("x", 64)}, []string{"1-63 characters from [a-z0-9._-]"}},
	} {
		for _, dry := range []bool{true, false} {
			change := changeAtVersion(0)
			change.DryRun = dry
			_, err := in.tenantAdmin("admin").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Labels: row.labels, Change: change})
			mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
			for _, want := range row.wantErrors {
				if !strings.Contains(err.Error(), want) || errorInfo(t, err).GetField() != "labels" {
					t.Errorf("%s: error = %v (field %s), want %q for the field labels", name, err, errorInfo(t, err).GetField(), want)
				}
			}
		}
	}
	_, err := in.tenantAdmin("admin").GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	mustFailWith(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	full := slices.Clone(many[:16])
	full[15] = strings.Repeat("x", 63)
	if res, err := in.tenantAdmin("admin").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Labels: full, Change: changeAtVersion(0)}); err != nil || len(res.GetConsumer().GetLabels()) != 16 {
		t.Errorf("16 labels = %v, %v, want all stored", res, err)
	}
}

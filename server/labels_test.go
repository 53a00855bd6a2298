package server_test

import (
	"slices"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// TestLabels: what is declared is told to administrators and to clients that may
// only claim, is audited, and is no policy.
func TestLabels(t *testing.T) {
	t.Parallel()
	in, ctx := install(t), t.Context()
	in.tenant("acme", map[string][]string{"admin": {"admin:tenant"}, "acme": {"claim"}})
	a := in.team("admin")
	put := func(version int64, labels ...string) *warifuv1.Consumer {
		t.Helper()
		res, err := a.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Labels: labels, Change: reason(version)})
		if err != nil {
			t.Fatal(err)
		}
		return res.GetConsumer()
	}
	told := func(what string, want ...string) string {
		t.Helper()
		policy, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
		if err != nil || !slices.Equal(policy.GetLabels(), want) {
			t.Errorf("%s: a client is told %q, %v; want %q", what, policy.GetLabels(), err, want)
		}
		return policy.GetVersion()
	}
	old := put(0)
	version := told("at first")
	made := put(1, "stock", "loadtest")
	sorted := []string{"loadtest", "stock"}
	if !slices.Equal(made.GetLabels(), sorted) || made.GetPolicyVersion() != old.GetPolicyVersion() || made.GetVersion() != 2 {
		t.Errorf("%v after %v", made, old)
	}
	if told("labelled", sorted...) != version {
		t.Error("labels change the version of the policy")
	}
	got, err := a.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	list, listErr := a.ListConsumers(ctx, &warifuv1.ListConsumersRequest{})
	if err != nil || listErr != nil || !slices.Equal(got.GetConsumer().GetLabels(), sorted) || !slices.Equal(list.GetConsumers()[0].GetLabels(), sorted) {
		t.Errorf("%v, %v; %v, %v", got, err, list, listErr)
	}
	if put(2, "stock"); told("one is taken back", "stock") != version {
		t.Error("labels change the version of the policy")
	}
	log, err := a.ListAudit(ctx, &warifuv1.ListAuditRequest{})
	if err != nil {
		t.Fatal(err)
	}
	last := log.GetEntries()[0]
	if !strings.Contains(last.GetBefore(), "loadtest") || strings.Contains(last.GetAfter(), "loadtest") || !strings.Contains(last.GetAfter(), "stock") {
		t.Errorf("audited is %v", last)
	}
	if _, err := a.DeleteConsumer(ctx, &warifuv1.DeleteConsumerRequest{Name: "orders", Change: reason(3)}); err != nil {
		t.Fatal(err)
	}
	told("no longer declared")
}

// TestLabelsRefused: all faults at once, and nothing is written.
func TestLabelsRefused(t *testing.T) {
	t.Parallel()
	in, ctx := install(t), t.Context()
	in.tenant("acme", map[string][]string{"admin": {"admin:tenant"}})
	many := make([]string, 17)
	for i := range many {
		many[i] = "l" + string(rune('a'+i))
	}
	for name, row := range map[string]struct {
		labels []string
		says   []string
	}{
		"several faults": {[]string{"ok", "Not", "ok", "-x"}, []string{"labels[1] must be", "labels[2] repeats labels[0]", "labels[3] must be"}},
		"too many":       {many, []string{"17 labels; the limit is 16"}},
		"long":           {[]string{strings.Repeat("x", 64)}, []string{"1-63 characters from [a-z0-9._-]"}},
	} {
		for _, dry := range []bool{true, false} {
			change := reason(0)
			change.DryRun = dry
			_, err := in.team("admin").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Labels: row.labels, Change: change})
			mustFail(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
			for _, says := range row.says {
				if !strings.Contains(err.Error(), says) || info(t, err).GetField() != "labels" {
					t.Errorf("%s: %v (%s) does not say %q", name, err, info(t, err).GetField(), says)
				}
			}
		}
	}
	_, err := in.team("admin").GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
	mustFail(t, err, warifuv1.Reason_REASON_NOT_FOUND)
	full := slices.Clone(many[:16])
	full[15] = strings.Repeat("x", 63)
	if res, err := in.team("admin").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: "orders", Labels: full, Change: reason(0)}); err != nil || len(res.GetConsumer().GetLabels()) != 16 {
		t.Errorf("at the limit: %v, %v", res, err)
	}
}

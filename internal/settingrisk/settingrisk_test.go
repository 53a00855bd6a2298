package settingrisk

import (
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func fieldNames(m proto.Message) []protoreflect.Name {
	var names []protoreflect.Name
	fields := m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		names = append(names, fields.Get(i).Name())
	}
	return slices.Sorted(slices.Values(names))
}

// wantComplete checks that r has a rule for each field of M, and for each field of the requests that
// write an M. A setting that only a request has would otherwise go unnoticed.
func wantComplete[M proto.Message](t *testing.T, r rules[M], requests ...proto.Message) {
	t.Helper()
	var m M
	if got, want := slices.Sorted(maps.Keys(r)), fieldNames(m); !slices.Equal(got, want) {
		t.Errorf("%T has rules for %v, want %v", m, got, want)
	}
	notStored := []protoreflect.Name{
		"tenant", "change",
		"new_name",      // becomes the tenant's name
		"environment",   // a label in a key's text
		"all_tenants",   // the server requires it for such a key
		"rotate_secret", // an action
	}
	for _, request := range requests {
		for _, name := range fieldNames(request) {
			if _, ok := r[name]; !ok && !slices.Contains(notStored, name) {
				t.Errorf("%T.%s has no rule", request, name)
			}
		}
	}
}

func TestEverySettingIsClassified(t *testing.T) {
	t.Parallel()
	wantComplete(t, consumerRules, &warifuv1.PutConsumerRequest{})
	wantComplete(t, policyRules)
	wantComplete(t, tenantRules, &warifuv1.CreateTenantRequest{}, &warifuv1.UpdateTenantRequest{})
	wantComplete(t, quotaRules)
	wantComplete(t, keyRules, &warifuv1.CreateKeyRequest{})
	wantComplete(t, groupRules, &warifuv1.PutGroupBindingRequest{})
	wantComplete(t, webhookRules, &warifuv1.PutWebhookRequest{})
}

// example is a change that needs confirmation, as the members of two JSON objects.
type example struct {
	field         protoreflect.Name
	before, after string
	bothWays      bool // the opposite change needs confirmation too
}

// wantWarnings checks the examples, and that each rule has one.
func wantWarnings[M proto.Message](t *testing.T, r rules[M], examples []example) {
	t.Helper()
	var none M
	parse := func(members string) M {
		m := none.ProtoReflect().New().Interface()
		if err := protojson.Unmarshal([]byte("{"+members+"}"), m); err != nil {
			t.Fatal(err)
		}
		return m.(M)
	}
	for _, e := range examples {
		before, after := parse(e.before), parse(e.after)
		if check := r[e.field]; check == nil || len(check(before, after)) == 0 || len(r.changed(before, after)) == 0 {
			t.Errorf("%s: {%s} to {%s} has no warning", e.field, e.before, e.after)
		}
		if got := r.changed(after, before); (len(got) > 0) != e.bothWays {
			t.Errorf("%s: the opposite of {%s} to {%s} has the warnings %q, want any: %v", e.field, e.before, e.after, got, e.bothWays)
		}
		if got := slices.Concat(r.changed(before, before), r.changed(after, after), r.changed(none, after)); len(got) > 0 {
			t.Errorf("%s: no change or a creation has the warnings %q, want none", e.field, got)
		}
	}
	for name, check := range r {
		if check != nil && !slices.ContainsFunc(examples, func(e example) bool { return e.field == name }) {
			t.Errorf("%T.%s has a rule without an example", none, name)
		}
	}
}

func TestWeakerConsumerNeedsConfirmation(t *testing.T) {
	t.Parallel()
	wantWarnings(t, consumerRules, []example{
		{"policy", `"policy": {"attemptsMax": 3}`, ``, false},
		{"policy", ``, `"policy": {"retention": "86400s"}`, false},
		{"aliases", `"aliases": ["a", "b"]`, `"aliases": ["a"]`, false},
	})
	wantWarnings(t, policyRules, []example{
		{"on_lease_loss", `"onLeaseLoss": "ON_LEASE_LOSS_HOLD"`, ``, false},
		{"on_unavailable", ``, `"onUnavailable": "ON_UNAVAILABLE_FAIL_OPEN"`, false},
		{"redelivery_window", `"redeliveryWindow": "86401s"`, ``, false},
		{"retention", `"retention": "172801s"`, ``, false},
		{"lease_default", `"leaseDefault": "31s"`, ``, false},
		{"lease_default", ``, `"leaseMax": "29s"`, false},
		{"lease_max", ``, `"leaseMax": "86399s"`, false},
		{"hold_max", `"holdMax": "86401s"`, ``, false},
		{"attempts_max", `"attemptsMax": 3`, ``, false},
		{"attempts_max", `"attemptsMax": 3`, `"attemptsMax": 4`, false},
		{"result_bytes_max", `"resultBytesMax": 262145`, ``, false},
		{"digest_required", `"digestRequired": true`, ``, false},
		{"accept_no_common_scheme", ``, `"acceptNoCommonScheme": true`, false},
		{"sliding", `"sliding": true`, ``, false},
		{"on_too_old", ``, `"onTooOld": "ON_TOO_OLD_GRANT"`, false},
		{"event_time_required", `"eventTimeRequired": true`, ``, false},
	})
}

func TestRiskyTenantChangeNeedsConfirmation(t *testing.T) {
	t.Parallel()
	wantWarnings(t, tenantRules, []example{
		{"name", `"name": "a"`, `"name": "b"`, true},
		{"strict_consumers", `"strictConsumers": true`, ``, true},
		{"quotas", `"quotas": {"inDoubtMax": 5}`, ``, true},
	})
	var quotas []example
	for _, name := range fieldNames(&warifuv1.Quotas{}) {
		member := `"` + string(name) + `": `
		quotas = append(quotas, example{name, member + "5", member + "4", false})
	}
	wantWarnings(t, quotaRules, quotas)
}

func TestWiderAccessNeedsConfirmation(t *testing.T) {
	t.Parallel()
	wantWarnings(t, keyRules, []example{
		{"scopes", `"scopes": ["claim"]`, `"scopes": ["claim", "read"]`, false},
		{"consumer_prefix", `"consumerPrefix": "inv"`, ``, false},
		{"consumer_prefix", `"consumerPrefix": "inv"`, `"consumerPrefix": "pay"`, true},
		{"expires_at", `"expiresAt": "2030-01-01T00:00:00Z"`, ``, false},
	})
	wantWarnings(t, groupRules, []example{{"scopes", `"scopes": ["read"]`, `"scopes": ["read", "resolve"]`, true}})
	wantWarnings(t, webhookRules, []example{
		{"url", `"url": "https://example.com/a"`, `"url": "https://example.com/b"`, true},
		{"omit_event_ids", `"omitEventIds": true`, ``, false},
	})
}

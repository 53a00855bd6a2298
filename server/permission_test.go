package server_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// Whole messages are compared, which also shows that they reveal nothing about other tenants.
func TestPermissionErrorsNameWhatIsMissing(t *testing.T) {
	t.Parallel()
	in, ctx := newInstallation(t), t.Context()
	in.createTenant("acme", map[string][]string{"worker": {"claim"}, "viewer": {"read"}, "admin": {"admin:tenant"}})
	for name, m := range map[string]*warifuv1.CreateKeyRequest{
		"billing":         {Tenant: "acme", Scopes: []string{"claim", "read"}, ConsumerPrefix: "billing/"},
		"platform viewer": {AllTenants: true, Scopes: []string{"read"}},
	} {
		m.Change = changeAtVersion(0)
		made, err := in.tenantAdmin("platform").CreateKey(ctx, m)
		if err != nil {
			t.Fatal(err)
		}
		in.keys[name] = made.GetSecret()
	}
	plan := warifuv1connect.NewPlanServiceClient(in.connectClient("billing"))
	const prefixed = `the API key can access only consumers whose names start with "billing/"`
	for name, tt := range map[string]struct {
		err  error
		want string
	}{
		"claim": {
			errorOf(ctx, in.client("viewer").Claim, claimRequest("e", attemptA)),
			`the API key lacks the "claim" scope, which this method requires`,
		},
		"read": {
			errorOf(ctx, in.client("worker").Lookup, &warifuv1.LookupRequest{}),
			`the API key lacks the "read" scope, which this method requires`,
		},
		"resolve": {
			errorOf(ctx, in.adminClient("viewer").ResolveClaim, &warifuv1.ResolveClaimRequest{}),
			`the API key lacks the "resolve" scope, which this method requires`,
		},
		"admin:tenant": {
			errorOf(ctx, in.tenantAdmin("worker").ListKeys, &warifuv1.ListKeysRequest{Tenant: "other"}),
			`the API key lacks the "admin:tenant" scope, which this method requires`,
		},
		"admin:platform with a platform key": {
			errorOf(ctx, in.platformAdmin("platform viewer").ListTenants, &warifuv1.ListTenantsRequest{}),
			`the API key lacks the "admin:platform" scope, which this method requires`,
		},
		"admin:platform with a tenant's key": {
			errorOf(ctx, in.platformAdmin("admin").GetTenant, &warifuv1.GetTenantRequest{Name: "other"}),
			`this method requires a platform admin key with the "admin:platform" scope, but the API key belongs to a tenant`,
		},
		"claim with a platform key": {
			errorOf(ctx, in.client("platform").Claim, claimRequest("e", attemptA)),
			`this method requires a tenant's API key with the "claim" scope, but the API key is a platform admin key`,
		},
		"lookup with a platform key": {
			errorOf(ctx, in.client("platform").Lookup, &warifuv1.LookupRequest{}),
			`this method requires a tenant's API key with the "read" scope, but the API key is a platform admin key`,
		},
		"prefix in Claim":         {errorOf(ctx, in.client("billing").Claim, claimRequest("e", attemptA)), prefixed},
		"prefix in GetPolicy":     {errorOf(ctx, in.client("billing").GetPolicy, &warifuv1.GetPolicyRequest{Consumer: "orders"}), prefixed},
		"prefix in PlanRetention": {errorOf(ctx, plan.PlanRetention, &warifuv1.PlanRetentionRequest{Consumer: "orders"}), prefixed},
	} {
		var got *connect.Error
		if !errors.As(tt.err, &got) || got.Code() != connect.CodePermissionDenied || got.Message() != tt.want {
			t.Errorf("%s: %v, want permission_denied: %s", name, tt.err, tt.want)
			continue
		}
		mustFailWith(t, tt.err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	}

	// A list filter outside the prefix is an invalid field, with the same explanation.
	_, err := in.adminClient("billing").ListClaims(ctx, &warifuv1.ListClaimsRequest{})
	if got := errorInfo(t, err); got.GetLimit() != prefixed || !strings.HasSuffix(err.Error(), "consumer: "+prefixed) {
		t.Errorf("ListClaims = %v, %v, want an invalid consumer that explains the prefix", err, got)
	}
}

// errorOf calls a method and discards its response.
func errorOf[Req, Res any](ctx context.Context, method func(context.Context, Req) (Res, error), m Req) error {
	_, err := method(ctx, m)
	return err
}

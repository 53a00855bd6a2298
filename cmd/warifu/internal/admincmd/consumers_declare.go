package admincmd

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/internal/settingrisk"
)

// declarationWarnings returns the risks of a consumer's first policy. It replaces the default one if
// the consumer already runs undeclared, which only the server knows.
func declarationWarnings(
	ctx context.Context, remote *client.Flags, api warifuv1connect.TenantAdminServiceClient, tenant, name string, policy *warifuv1.ConsumerPolicy,
) []string {
	possible := settingrisk.Consumer(&warifuv1.Consumer{}, &warifuv1.Consumer{Policy: policy})
	if len(possible) == 0 {
		return nil
	}
	res, err := client.CallPaced(ctx, remote, api.PutConsumer, &warifuv1.PutConsumerRequest{
		Tenant: tenant, Name: name, Policy: policy, Change: &warifuv1.Change{Reason: "dry run", DryRun: true},
	})
	if err != nil { // the preview of the change reports it, if it persists
		return possible
	}
	return res.GetWarnings()
}

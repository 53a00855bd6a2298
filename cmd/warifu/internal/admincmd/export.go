package admincmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// ExportCommand returns `warifu export`.
func ExportCommand(sys *system.System) *cobra.Command {
	e := exporter{sys: sys}
	cmd := &cobra.Command{
		Use: "export", Short: "Print tenants and consumers as a file for 'warifu apply'", Args: cobra.NoArgs,
		Long: `Prints a YAML file that 'warifu apply' accepts with no change on this server, and
that recreates the same tenants, consumers, group bindings and webhooks on another.

A platform admin key exports every tenant, or the one that --tenant names. A tenant's
key exports that tenant's consumers and groups, and needs the admin:tenant scope.

The file has no API keys, secrets or claims. It omits tenants that are being deleted,
and tenants defined in a server's configuration file, which 'warifu apply' cannot
manage. It cannot record that a tenant is suspended, so the command prints a warning.`,
		Example: `  warifu export > tenants.yaml
  warifu export --tenant shop > shop.yaml`,
	}
	e.client.Bind(sys, cmd)
	e.client.BindTenant(cmd)
	cmd.RunE = func(*cobra.Command, []string) error { return e.run(cmd.Context()) }
	return cmd
}

type exporter struct {
	sys         *system.System
	client      client.Flags
	groupAPI    warifuv1connect.GroupServiceClient
	tenantAPI   warifuv1connect.TenantAdminServiceClient
	platformAPI warifuv1connect.PlatformAdminServiceClient
	webhookAPI  warifuv1connect.WebhookServiceClient
}

func (e *exporter) run(ctx context.Context) error {
	c, err := e.client.Connection()
	if err != nil {
		return err
	}
	e.webhookAPI = warifuv1connect.NewWebhookServiceClient(c)
	e.tenantAPI, e.platformAPI = warifuv1connect.NewTenantAdminServiceClient(c), warifuv1connect.NewPlatformAdminServiceClient(c)
	e.groupAPI = warifuv1connect.NewGroupServiceClient(c)
	d, err := e.read(ctx)
	if err == nil {
		err = e.addGroups(ctx, d)
	}
	if err != nil {
		return err
	}
	text, err := d.yaml()
	if err != nil {
		return err
	}
	if _, err := parseDeclaration(text); err != nil || len(text) > declarationBytesMax {
		output.Row(e.sys.Stderr, "warning: the file exceeds the limits of 'warifu apply'; split it, or export one tenant at a time with --tenant")
	}
	_, err = e.sys.Stdout.Write(text)
	return err
}

// read fetches the tenants and consumers that the API key may see. A tenant without consumers gets
// an empty list, not nil. "warifu apply --prune" skips a missing list, and so would not remove
// consumers that were added after the export.
func (e *exporter) read(ctx context.Context) (*declaration, error) {
	d := &declaration{}
	tenants, err := e.tenants(ctx)
	if exit.CodeOf(err) == exit.Denied { // not a platform admin key
		if d.Consumers, err = e.consumers(ctx, e.client.Tenant()); err == nil {
			d.Webhook, err = e.webhook(ctx, e.client.Tenant())
		}
		return d, err
	}
	if err != nil {
		return nil, err
	}
	d.Tenants = []declaredTenant{}
	for _, t := range tenants {
		if t.GetState() == warifuv1.TenantState_TENANT_STATE_SUSPENDED {
			output.Row(e.sys.Stderr, fmt.Sprintf("warning: tenant %s is suspended; 'warifu apply' creates tenants as active", output.Plain(t.GetName())))
		}
		declared := declaredTenant{Name: t.GetName(), Strict: t.GetStrictConsumers(), Note: t.GetNote(), Quotas: declaredQuotasOf(t.GetQuotas())}
		if declared.Consumers, err = e.consumers(ctx, t.GetName()); err != nil {
			return nil, fmt.Errorf("tenant %s: %w", output.Plain(t.GetName()), err)
		}
		if declared.Webhook, err = e.webhook(ctx, t.GetName()); err != nil {
			return nil, fmt.Errorf("tenant %s: %w", output.Plain(t.GetName()), err)
		}
		d.Tenants = append(d.Tenants, declared)
	}
	return d, nil
}

// tenants returns the selected tenants sorted by name, since IDs differ between installations.
func (e *exporter) tenants(ctx context.Context) ([]*warifuv1.Tenant, error) {
	gone := func(t *warifuv1.Tenant) bool {
		return t.GetState() == warifuv1.TenantState_TENANT_STATE_DELETING || t.GetState() == warifuv1.TenantState_TENANT_STATE_DELETED
	}
	if name := e.client.Tenant(); name != "" {
		found, err := client.Call(ctx, &e.client, e.platformAPI.GetTenant, &warifuv1.GetTenantRequest{Name: name})
		if err == nil && gone(found.GetTenant()) {
			err = exit.With(exit.NotFound, fmt.Errorf("tenant %s is deleted", output.Plain(name)))
		}
		return []*warifuv1.Tenant{found.GetTenant()}, err
	}
	all, _, err := client.Collect(0, func(size uint32, token string) (*warifuv1.ListTenantsResponse, error) {
		return client.Call(ctx, &e.client, e.platformAPI.ListTenants, &warifuv1.ListTenantsRequest{PageSize: size, PageToken: token})
	}, (*warifuv1.ListTenantsResponse).GetTenants)
	all = slices.DeleteFunc(all, gone)
	slices.SortFunc(all, func(a, b *warifuv1.Tenant) int { return strings.Compare(a.GetName(), b.GetName()) })
	return all, err
}

func (e *exporter) consumers(ctx context.Context, tenant string) ([]declaredConsumer, error) {
	found, err := allConsumers(ctx, &e.client, e.tenantAPI, tenant)
	consumers := make([]declaredConsumer, len(found))
	for i, c := range found {
		consumers[i] = declaredConsumer{
			Name: c.GetName(), Aliases: c.GetAliases(), Note: c.GetNote(), Labels: c.GetLabels(), Policy: *declaredPolicyOf(c.GetPolicy()),
		}
	}
	return consumers, err
}

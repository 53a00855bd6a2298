package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/settingrisk"
)

// TenantsCommand returns `warifu tenants`.
func TenantsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "tenants", Short: "Create, update, suspend and delete tenants", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A tenant is a team or application with its own consumers, API keys and quotas. These
commands require a platform admin key.`,
		Example: `  warifu tenants create shop --reason "onboard the shop team"
  warifu tenants list`,
	}
	cmd.AddCommand(newTenantsCreate(sys), newTenantsList(sys), newTenantsGet(sys), newTenantsUpdate(sys), newTenantsUsage(sys))
	for _, verb := range []tenantVerb{suspendVerb, resumeVerb, deleteVerb} {
		cmd.AddCommand(newTenantsVerb(sys, verb))
	}
	return cmd
}

// tenantCommand holds the flags and client of a `warifu tenants` subcommand.
type tenantCommand struct {
	baseCommand
	api      warifuv1connect.PlatformAdminServiceClient
	tenantID int64 // ID of the tenant that was last fetched
}

func (c *tenantCommand) bind(sys *system.System, cmd *cobra.Command) {
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
}

func (c *tenantCommand) prepare() (err error) {
	if err := c.out.Validate(); err != nil {
		return err
	}
	if c.api, err = c.client.PlatformAdmin(); err != nil {
		return err
	}
	return c.change.Prepare()
}

func (c *tenantCommand) get(ctx context.Context, name string) (*warifuv1.Tenant, error) {
	resp, err := client.Call(ctx, &c.client, c.api.GetTenant, &warifuv1.GetTenantRequest{Name: name})
	c.tenantID = resp.GetTenant().GetId()
	return resp.GetTenant(), err
}

func (c *tenantCommand) print(t *warifuv1.Tenant) error {
	return client.PrintMessage(c.sys, &c.out, t, func(w io.Writer) { describeTenant(w, t) })
}

func describeTenant(w io.Writer, t *warifuv1.Tenant) {
	output.Row(w, "name", output.Plain(t.GetName()))
	output.Row(w, "id", output.Number(t.GetId()))
	output.Row(w, "state", output.Enum(t.GetState(), "TENANT_STATE_"))
	output.Row(w, "strict", output.YesNo(t.GetStrictConsumers()))
	for _, q := range quotaFields(cloneQuotas(t)) {
		output.Row(w, q.name, formatQuota(*q.value))
	}
	output.Row(w, "note", output.OrDash(output.Plain(t.GetNote())))
	output.Row(w, "version", output.Number(t.GetVersion()))
	output.Row(w, "created", output.Time(t.GetCreatedAt()))
	output.Row(w, "updated", output.Time(t.GetUpdatedAt()))
}

func formatQuota(n int64) string {
	if n == 0 {
		return "default"
	}
	return output.Number(n)
}

func newTenantsCreate(sys *system.System) *cobra.Command {
	var c tenantCommand
	var settings tenantFlags
	cmd := &cobra.Command{
		Use: "create NAME", Short: "Create a tenant", Args: cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		Example: `  warifu tenants create shop --reason "onboard the shop team"
  warifu tenants create billing --strict --stored-bytes-max 10GiB --reason "onboard the billing team"`,
	}
	c.bind(sys, cmd)
	settings.bind(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.prepare(); err != nil {
			return err
		}
		var created *warifuv1.Tenant
		err := c.change.Apply(cmd.Context(), args[0], false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			resp, err := client.Call(ctx, &c.client, c.api.CreateTenant, &warifuv1.CreateTenantRequest{
				Name: args[0], StrictConsumers: settings.strict, Quotas: &settings.quotas, Note: settings.note, Change: c.change.Message(0, dryRun),
			})
			created = resp.GetTenant()
			return nil, err
		})
		if err != nil {
			return err
		}
		return c.print(created)
	}
	return cmd
}

func newTenantsList(sys *system.System) *cobra.Command {
	var remote client.Flags
	var out output.Flag
	var list client.ListFlags
	cmd := &cobra.Command{
		Use: "list", Short: "List tenants by ID, including those being deleted", Args: cobra.NoArgs,
		Example: "  warifu tenants list",
	}
	remote.Bind(sys, cmd)
	out.Bind(cmd)
	list.Bind(cmd, 0)
	cmd.RunE = func(*cobra.Command, []string) error {
		api, err := prepareList(&out, &list, remote.PlatformAdmin)
		if err != nil {
			return err
		}
		fetch := func(size uint32, token string) (*warifuv1.ListTenantsResponse, error) {
			return client.Call(cmd.Context(), &remote, api.ListTenants, &warifuv1.ListTenantsRequest{PageSize: size, PageToken: token})
		}
		return client.PrintList(sys, &list, &out, fetch, (*warifuv1.ListTenantsResponse).GetTenants,
			[]string{"ID", "NAME", "STATE", "STRICT", "VERSION", "UPDATED"}, func(t *warifuv1.Tenant) []string {
				return []string{
					output.Number(t.GetId()), output.Plain(t.GetName()), output.Enum(t.GetState(), "TENANT_STATE_"), output.YesNo(t.GetStrictConsumers()),
					output.Number(t.GetVersion()), output.Time(t.GetUpdatedAt()),
				}
			})
	}
	return cmd
}

func newTenantsGet(sys *system.System) *cobra.Command {
	var c tenantCommand
	cmd := &cobra.Command{
		Use: "get NAME", Short: "Show a tenant and its quotas", Args: cobra.ExactArgs(1),
		Example:           "  warifu tenants get shop",
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteTenants),
	}
	c.bindBase(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		if err := c.out.Validate(); err != nil {
			return err
		}
		if c.api, err = c.client.PlatformAdmin(); err != nil {
			return err
		}
		found, err := c.get(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		return c.print(found)
	}
	return cmd
}

func newTenantsUpdate(sys *system.System) *cobra.Command {
	var c tenantCommand
	var settings tenantFlags
	var newName string
	cmd := &cobra.Command{
		Use: "update NAME", Short: "Change a tenant's settings; omitted settings keep their values", Args: cobra.ExactArgs(1),
		Example: `  warifu tenants update shop --requests-per-second 5000 --reason "holiday traffic"
  warifu tenants update shop --name store --reason "the team was renamed"`,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteTenants),
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	settings.bind(cmd)
	cmd.Flags().StringVar(&newName, "name", "", "new name for the tenant")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if newName == "" && !settings.anySet() {
			return exit.Usagef("nothing to change: pass at least one setting; see --help")
		}
		if err := c.prepare(); err != nil {
			return err
		}
		stored, err := c.get(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		version, err := c.change.Version(func() (int64, error) { return stored.GetVersion(), nil })
		if err != nil {
			return err
		}
		next := settings.overlay(stored)
		next.Name = cmp.Or(newName, next.GetName())
		err = c.change.Apply(cmd.Context(), args[0], c.warn(settingrisk.Tenant(stored, next)), func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			resp, err := client.Call(ctx, &c.client, c.api.UpdateTenant, &warifuv1.UpdateTenantRequest{
				Name: args[0], NewName: newName, StrictConsumers: next.GetStrictConsumers(), Quotas: next.GetQuotas(), Note: next.GetNote(),
				Change: c.change.Message(version, dryRun),
			})
			next = resp.GetTenant()
			return resp.GetConsequence(), err
		})
		if err != nil {
			return err
		}
		return c.print(next)
	}
	return cmd
}

// tenantVerb describes a subcommand that changes a tenant's state.
type tenantVerb struct {
	use, short, long string
	example          string
	dangerous        bool
	send             func(context.Context, *tenantCommand, string, *warifuv1.Change) (*warifuv1.Tenant, *warifuv1.Consequence, error)
}

var suspendVerb = tenantVerb{
	use: "suspend NAME", short: "Reject a tenant's new claims", dangerous: true,
	long: `Suspends a tenant. Servers reject its new claims within 5 s. Workers can still complete,
extend and release claims that were already granted. 'warifu tenants resume' undoes it.`,
	example: `  warifu tenants suspend shop --reason "runaway retry loop"`,
	send: func(ctx context.Context, c *tenantCommand, name string, change *warifuv1.Change) (*warifuv1.Tenant, *warifuv1.Consequence, error) {
		resp, err := client.Call(ctx, &c.client, c.api.SuspendTenant, &warifuv1.SuspendTenantRequest{Name: name, Change: change})
		return resp.GetTenant(), resp.GetConsequence(), err
	},
}

var resumeVerb = tenantVerb{
	use: "resume NAME", short: "Accept a suspended tenant's claims again",
	example: `  warifu tenants resume shop --reason "the retry loop is fixed"`,
	send: func(ctx context.Context, c *tenantCommand, name string, change *warifuv1.Change) (*warifuv1.Tenant, *warifuv1.Consequence, error) {
		resp, err := client.Call(ctx, &c.client, c.api.ResumeTenant, &warifuv1.ResumeTenantRequest{Name: name, Change: change})
		return resp.GetTenant(), nil, err
	},
}

var deleteVerb = tenantVerb{
	use: "delete NAME", short: "Delete a tenant and all of its data", dangerous: true,
	long: `Deletes a tenant. Servers reject its API keys within 5 s, and a background job purges its
records (see 'warifu jobs list'). This cannot be undone.`,
	example: `  warifu tenants delete shop --dry-run
  warifu tenants delete shop --reason "the product was shut down"`,
	send: func(ctx context.Context, c *tenantCommand, name string, change *warifuv1.Change) (*warifuv1.Tenant, *warifuv1.Consequence, error) {
		if c.tenantID == 0 { // fetch the ID only once, so that the dry run and the real deletion target the same tenant
			if _, err := c.get(ctx, name); err != nil {
				return nil, nil, err
			}
		}
		resp, err := client.Call(ctx, &c.client, c.api.DeleteTenant, &warifuv1.DeleteTenantRequest{Name: name, ExpectedId: c.tenantID, Change: change})
		return resp.GetTenant(), resp.GetConsequence(), err
	},
}

func newTenantsVerb(sys *system.System, verb tenantVerb) *cobra.Command {
	var c tenantCommand
	cmd := &cobra.Command{
		Use: verb.use, Short: verb.short, Long: verb.long, Example: verb.example, Args: cobra.ExactArgs(1),
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteTenants),
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.prepare(); err != nil {
			return err
		}
		version, err := c.change.Version(func() (int64, error) {
			t, err := c.get(cmd.Context(), args[0])
			return t.GetVersion(), err
		})
		if err != nil {
			return err
		}
		var updated *warifuv1.Tenant
		err = c.change.Apply(cmd.Context(), args[0], verb.dangerous, func(ctx context.Context, dryRun bool) (consequence *warifuv1.Consequence, err error) {
			updated, consequence, err = verb.send(ctx, &c, args[0], c.change.Message(version, dryRun))
			return consequence, err
		})
		if err != nil {
			return fmt.Errorf("tenant %s: %w", output.Plain(args[0]), err)
		}
		return c.print(updated)
	}
	return cmd
}

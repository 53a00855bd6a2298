package admincmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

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

const unbindWarning = "the group's members lose this access within 5 s, and only a platform admin can bind the group again"

// GroupsCommand returns `warifu groups`.
func GroupsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "groups", Short: "Give single sign-on groups access to a tenant", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A binding gives the members of an identity provider's group scopes in one tenant's
console. The group email:ADDRESS stands for the person with that verified address. A change
applies to open sessions on every server within 5 s.`,
		Example: `  warifu groups bind shop-oncall --tenant shop --scope read,resolve --reason "new team"
  warifu groups list --tenant shop`,
	}
	cmd.AddCommand(newGroupsBind(sys), newGroupsList(sys), newGroupsUnbind(sys))
	return cmd
}

type groupCommand struct {
	tenantAdminCommand
	groups warifuv1connect.GroupServiceClient
}

func (c *groupCommand) connectGroups() error {
	if err := c.out.Validate(); err != nil {
		return err
	}
	conn, err := c.client.Connection()
	if err == nil {
		c.groups = warifuv1connect.NewGroupServiceClient(conn)
	}
	return err
}

// prepareChange returns the group's binding and the version to expect. They are nil and 0 if it has none.
func (c *groupCommand) prepareChange(ctx context.Context, group string) (*warifuv1.GroupBinding, int64, error) {
	if err := c.connectGroups(); err != nil {
		return nil, 0, err
	}
	if err := c.change.Prepare(); err != nil {
		return nil, 0, err
	}
	all, err := groupBindings(ctx, &c.client, c.groups, c.client.Tenant())
	if err != nil {
		return nil, 0, err
	}
	stored := bindingOf(all, group)
	version, err := c.change.Version(func() (int64, error) { return stored.GetVersion(), nil })
	return stored, version, err
}

func groupBindings(ctx context.Context, remote *client.Flags, api warifuv1connect.GroupServiceClient, tenant string) ([]*warifuv1.GroupBinding, error) {
	found, err := client.Call(ctx, remote, api.ListGroupBindings, &warifuv1.ListGroupBindingsRequest{Tenant: tenant})
	return found.GetBindings(), err
}

func bindingOf(all []*warifuv1.GroupBinding, group string) *warifuv1.GroupBinding {
	if i := slices.IndexFunc(all, func(b *warifuv1.GroupBinding) bool { return b.GetGroup() == group }); i >= 0 {
		return all[i]
	}
	return nil
}

func printBindings(w io.Writer, all ...*warifuv1.GroupBinding) {
	output.Row(w, "GROUP", "SCOPES", "UPDATED", "VERSION")
	for _, b := range all {
		output.Row(w, output.Plain(b.GetGroup()), output.Plain(strings.Join(b.GetScopes(), ",")), output.Time(b.GetUpdatedAt()), output.Number(b.GetVersion()))
	}
}

func newGroupsList(sys *system.System) *cobra.Command {
	var c groupCommand
	cmd := &cobra.Command{Use: "list", Short: "List a tenant's group bindings", Args: cobra.NoArgs, Example: "  warifu groups list --tenant shop"}
	c.bindRead(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connectGroups(); err != nil {
			return err
		}
		all, err := groupBindings(cmd.Context(), &c.client, c.groups, c.client.Tenant())
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, &warifuv1.ListGroupBindingsResponse{Bindings: all}, func(w io.Writer) { printBindings(w, all...) })
	}
	return cmd
}

func newGroupsBind(sys *system.System) *cobra.Command {
	var c groupCommand
	var scopes []string
	cmd := &cobra.Command{
		Use: "bind GROUP", Short: "Bind a group to a tenant, or replace its scopes", Args: cobra.ExactArgs(1),
		Long: `Binding a new group requires a platform admin key. A tenant admin can change the scopes
of a group that is bound. Your API key must have each scope that you add, except that a
platform admin key may add claim. The command asks for confirmation before it changes
the scopes of a bound group.`,
		Example: `  warifu groups bind shop-oncall --tenant shop --scope read,resolve --reason "new team"`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().StringSliceVar(&scopes, "scope", nil, "permissions of the group's members (required): "+tenantScopes)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if foldScopes(scopes); !validTenantScopes(scopes) {
			return exit.Usagef("--scope must be one or more of %s", tenantScopes)
		}
		stored, version, err := c.prepareChange(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		var resp *warifuv1.PutGroupBindingResponse
		risky := c.warn(settingrisk.GroupBinding(stored, &warifuv1.GroupBinding{Scopes: scopes}))
		err = c.change.Apply(cmd.Context(), args[0], risky, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			resp, err = client.Call(ctx, &c.client, c.groups.PutGroupBinding, &warifuv1.PutGroupBindingRequest{
				Tenant: c.client.Tenant(), Group: args[0], Scopes: scopes, Change: c.change.Message(version, dryRun),
			})
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, resp.GetBinding(), func(w io.Writer) { printBindings(w, resp.GetBinding()) })
	}
	return cmd
}

func newGroupsUnbind(sys *system.System) *cobra.Command {
	var c groupCommand
	cmd := &cobra.Command{
		Use: "unbind GROUP", Short: "End a group's access to a tenant on all servers within 5 s", Args: cobra.ExactArgs(1),
		Example: `  warifu groups unbind shop-oncall --tenant shop --reason "the team has moved"`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		_, version, err := c.prepareChange(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		if version == 0 {
			return exit.With(exit.NotFound, fmt.Errorf("group %s is not bound to the tenant; see 'warifu groups list'", output.Plain(args[0])))
		}
		var resp *warifuv1.DeleteGroupBindingResponse
		err = c.change.Apply(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			resp, err = client.Call(ctx, &c.client, c.groups.DeleteGroupBinding, &warifuv1.DeleteGroupBindingRequest{
				Tenant: c.client.Tenant(), Group: args[0], Change: c.change.Message(version, dryRun),
			})
			return &warifuv1.Consequence{Notes: []string{unbindWarning}}, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, resp, func(w io.Writer) { output.Row(w, c.change.Summary("unbound", output.Plain(args[0]))) })
	}
	return cmd
}

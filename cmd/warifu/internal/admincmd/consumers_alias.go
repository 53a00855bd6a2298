package admincmd

import (
	"context"
	"io"
	"slices"
	"uuid"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/settingrisk"
)

func newConsumersRename(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "rename OLD NEW", Short: "Give a consumer a new name that shares its records", Args: cobra.ExactArgs(2),
		Long: `Makes NEW an alias of OLD. Workers with either name share one policy and one set of
records, so they can run side by side. Lists and statistics keep showing OLD.

Run the command before any worker uses NEW. It fails if NEW is declared or has records.`,
		Example:           `  warifu consumers rename inventory stock --reason "the service was renamed"`,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
	}
	c.bind(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.prepare(); err != nil {
			return err
		}
		var last *warifuv1.AddAliasResponse
		err := c.change.Apply(cmd.Context(), args[1], false, func(ctx context.Context, dryRun bool) (_ *warifuv1.Consequence, err error) {
			last, err = c.addAlias(ctx, c.client.Tenant(), args[0], args[1], c.change.Message(0, dryRun))
			return last.GetConsequence(), err
		})
		if err != nil {
			return err
		}
		return c.printConsumer(last.GetConsumer())
	}
	return cmd
}

func newConsumersRemoveAlias(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "remove-alias NAME", Short: "Remove a name that 'rename' added", Args: cobra.ExactArgs(1),
		Long: `Removes an alias. Claims under that name are then rejected, until it is added again or
declared as a separate consumer. Running attempts can still finish.`,
		Example: `  warifu consumers remove-alias stock --reason "the rename was reverted"`,
	}
	c.bind(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.prepare(); err != nil {
			return err
		}
		var last *warifuv1.RemoveAliasResponse
		err := c.change.Apply(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (_ *warifuv1.Consequence, err error) {
			last, err = c.removeAlias(ctx, c.client.Tenant(), args[0], c.change.Message(0, dryRun))
			return last.GetConsequence(), err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, last, func(w io.Writer) { output.Row(w, c.change.Summary("removed", output.Plain(args[0]))) })
	}
	return cmd
}

func (c *baseCommand) addAlias(ctx context.Context, tenant, consumer, alias string, change *warifuv1.Change) (*warifuv1.AddAliasResponse, error) {
	conn, err := c.client.Connection()
	if err != nil {
		return nil, err
	}
	return client.Call(ctx, &c.client, warifuv1connect.NewAliasServiceClient(conn).AddAlias,
		&warifuv1.AddAliasRequest{Tenant: tenant, Consumer: consumer, Alias: alias, Change: change})
}

func (c *baseCommand) removeAlias(ctx context.Context, tenant, alias string, change *warifuv1.Change) (*warifuv1.RemoveAliasResponse, error) {
	conn, err := c.client.Connection()
	if err != nil {
		return nil, err
	}
	return client.Call(ctx, &c.client, warifuv1connect.NewAliasServiceClient(conn).RemoveAlias,
		&warifuv1.RemoveAliasRequest{Tenant: tenant, Alias: alias, Change: change})
}

// compareAliases returns the steps of `warifu apply` for one consumer's aliases. stored is nil if an
// earlier step creates the consumer.
func (a *applier) compareAliases(tenant string, stored *warifuv1.Consumer, wanted *declaredConsumer, prune bool) (steps []*step) {
	newStep := func(before, after string) *step {
		s := &step{Action: stepUpdate, Tenant: tenant, Consumer: wanted.Name, changeID: uuid.New().String(), Fields: []fieldChange{{"alias", before, after}}}
		steps = append(steps, s)
		return s
	}
	for _, alias := range wanted.Aliases {
		if slices.Contains(stored.GetAliases(), alias) {
			continue
		}
		s := newStep("-", alias)
		add := bindRequest(a, s, a.aliasAPI.AddAlias, &warifuv1.AddAliasRequest{Tenant: tenant, Consumer: wanted.Name, Alias: alias})
		s.send = func(ctx context.Context, c *warifuv1.Change) (*warifuv1.Consequence, error) {
			res, err := add(ctx, c)
			if err != nil && c.GetDryRun() && stored == nil && exit.CodeOf(err) == exit.NotFound {
				err = nil // the server has accepted the alias, and lacks only the consumer
			}
			return res.GetConsequence(), err
		}
	}
	for _, alias := range stored.GetAliases() {
		if !prune || wanted.Aliases == nil || slices.Contains(wanted.Aliases, alias) {
			continue
		}
		s := newStep(alias, "-")
		s.warnings = settingrisk.Consumer(&warifuv1.Consumer{Aliases: []string{alias}}, &warifuv1.Consumer{})
		setRequest(a, s, a.aliasAPI.RemoveAlias, &warifuv1.RemoveAliasRequest{Tenant: tenant, Alias: alias})
	}
	return steps
}

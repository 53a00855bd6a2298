package admincmd

import (
	"context"
	"io"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/storage/registry"
)

// ConsumersCommand returns `warifu consumers`.
func ConsumersCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "consumers", Short: "Manage consumers and their policies", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Example: `  warifu consumers put payments --on-lease-loss HOLD --reason "never charge twice"
  warifu consumers list`,
	}
	cmd.AddCommand(newConsumersPut(sys), newConsumersGet(sys), newConsumersList(sys), newConsumersDelete(sys), newConsumersApplyRetention(sys))
	cmd.AddCommand(newConsumersRename(sys), newConsumersRemoveAlias(sys))
	return cmd
}

func (c *tenantAdminCommand) consumer(ctx context.Context, name string) (*warifuv1.Consumer, error) {
	found, err := client.Call(ctx, &c.client, c.api.GetConsumer, &warifuv1.GetConsumerRequest{Tenant: c.client.Tenant(), Name: name})
	return found.GetConsumer(), err
}

func (c *tenantAdminCommand) printConsumer(consumer *warifuv1.Consumer) error {
	return client.PrintMessage(c.sys, &c.out, consumer, func(w io.Writer) {
		output.Row(w, "name", output.Plain(consumer.GetName()))
		if aliases := consumer.GetAliases(); len(aliases) > 0 {
			output.Row(w, "aliases", labelText(aliases))
		}
		for _, field := range declaredPolicyOf(consumer.GetPolicy()).rows() {
			output.Row(w, field[0], field[1])
		}
		output.Row(w, "labels", labelText(consumer.GetLabels()))
		output.Row(w, "note", output.OrDash(output.Plain(consumer.GetNote())))
		output.Row(w, "version", output.Number(consumer.GetVersion()))
		output.Row(w, "policy version", output.OrDash(consumer.GetPolicyVersion()))
		output.Row(w, "created", output.Time(consumer.GetCreatedAt()))
		output.Row(w, "updated", output.Time(consumer.GetUpdatedAt()))
	})
}

func labelText(labels []string) string { return output.OrDash(output.Plain(strings.Join(labels, ","))) }

func newConsumersPut(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var policy declaredPolicy
	var note string
	var labels []string
	var keep bool
	cmd := &cobra.Command{
		Use: "put NAME", Short: "Create a consumer or replace its policy", Args: cobra.ExactArgs(1),
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
		Long: `Creates a consumer, or replaces its whole policy, its labels and its note. Settings
that you omit are reset to their defaults unless you pass --keep.

If the new policy weakens a guarantee, the command shows the effect on stored
records and asks for confirmation.`,
		Example: `  warifu consumers put payments --redelivery-window 3d --on-lease-loss HOLD --reason "never charge twice"
  warifu consumers put payments --keep --retention 14d --reason "allow later replays"`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	policy.bind(cmd)
	cmd.Flags().StringSliceVar(&labels, "label", nil, "labels for tools to read, such as loadtest to allow load tests (--label= removes all)")
	cmd.Flags().StringVar(&note, "note", "", "free-text description of the consumer")
	cmd.Flags().BoolVar(&keep, "keep", false, "keep the current value of every setting that you omit")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if _, err := policy.message(); err != nil {
			return err
		}
		if err := registry.CheckLabels(labels); err != nil {
			return exit.Usagef("--label: %v", err)
		}
		if err := c.prepare(); err != nil {
			return err
		}
		stored, err := c.consumer(cmd.Context(), args[0])
		if err != nil && exit.CodeOf(err) != exit.NotFound {
			return err
		}
		if keep {
			if stored == nil {
				return err
			}
			policy.keepUnset(cmd, stored.GetPolicy())
			if !cmd.Flags().Changed("note") {
				note = stored.GetNote()
			}
			if !cmd.Flags().Changed("label") {
				labels = stored.GetLabels()
			}
		}
		p, err := policy.message()
		if err != nil {
			return err
		}
		return c.put(cmd.Context(), stored, &warifuv1.Consumer{Name: args[0], Policy: p, Note: note, Labels: labels})
	}
	return cmd
}

// put creates or replaces a consumer. stored is its current state, or nil if it is new.
func (c *tenantAdminCommand) put(ctx context.Context, stored, next *warifuv1.Consumer) error {
	version, err := c.change.Version(func() (int64, error) { return stored.GetVersion(), nil })
	if err != nil {
		return err
	}
	next.Aliases = stored.GetAliases()
	name, warnings := next.GetName(), settingrisk.Consumer(stored, next)
	if stored == nil {
		warnings = declarationWarnings(ctx, &c.client, c.api, c.client.Tenant(), name, next.GetPolicy())
	}
	risky := c.warn(warnings)
	err = c.change.Apply(ctx, name, risky, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		resp, err := client.Call(ctx, &c.client, c.api.PutConsumer, &warifuv1.PutConsumerRequest{
			Tenant: c.client.Tenant(), Name: name, Policy: next.GetPolicy(), Note: next.GetNote(), Labels: next.GetLabels(),
			Change: c.change.Message(version, dryRun),
		})
		if err == nil && resp.GetConsumer() != nil && !dryRun {
			next = resp.GetConsumer()
			if !risky { // otherwise the preview has shown it
				printJournalNote(c.sys.Stderr, resp.GetConsequence())
			}
		}
		return resp.GetConsequence(), err
	})
	if err != nil {
		return err
	}
	return c.printConsumer(next)
}

func newConsumersGet(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "get NAME", Short: "Show a consumer and its policy", Args: cobra.ExactArgs(1),
		Long:              "Shows a consumer and its policy. A setting shown as '-' uses its default.",
		Example:           "  warifu consumers get payments",
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
	}
	c.bindRead(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		found, err := c.consumer(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		return c.printConsumer(found)
	}
	return cmd
}

func newConsumersList(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var list client.ListFlags
	var prefix string
	cmd := &cobra.Command{
		Use: "list", Short: "List declared consumers, ordered by name", Args: cobra.NoArgs,
		Example: `  warifu consumers list
  warifu consumers list --tenant shop --prefix billing`,
	}
	c.bindRead(sys, cmd)
	list.Bind(cmd, 0)
	cmd.Flags().StringVar(&prefix, "prefix", "", "only names with this prefix")
	cmd.RunE = func(*cobra.Command, []string) error {
		api, err := prepareList(&c.out, &list, c.client.TenantAdmin)
		if err != nil {
			return err
		}
		fetch := func(size uint32, token string) (*warifuv1.ListConsumersResponse, error) {
			return client.Call(cmd.Context(), &c.client, api.ListConsumers, &warifuv1.ListConsumersRequest{
				Tenant: c.client.Tenant(), Prefix: prefix, PageSize: size, PageToken: token,
			})
		}
		return client.PrintList(sys, &list, &c.out, fetch, (*warifuv1.ListConsumersResponse).GetConsumers,
			[]string{"NAME", "WINDOW", "RETENTION", "ON LEASE LOSS", "ON UNAVAILABLE", "LABELS", "VERSION", "UPDATED"}, func(consumer *warifuv1.Consumer) []string {
				p := declaredPolicyOf(consumer.GetPolicy())
				return []string{
					output.Plain(consumer.GetName()), output.OrDash(p.RedeliveryWindow), output.OrDash(p.Retention), p.OnLeaseLoss, p.OnUnavailable, labelText(consumer.GetLabels()),
					output.Number(consumer.GetVersion()), output.Time(consumer.GetUpdatedAt()),
				}
			})
	}
	return cmd
}

func newConsumersDelete(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "delete NAME", Short: "Delete a consumer's policy; its records remain until they expire", Args: cobra.ExactArgs(1),
		Example:           `  warifu consumers delete newsletter --reason "the service was retired"`,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.prepare(); err != nil {
			return err
		}
		version, err := c.change.Version(func() (int64, error) {
			found, err := c.consumer(cmd.Context(), args[0])
			return found.GetVersion(), err
		})
		if err != nil {
			return err
		}
		var last *warifuv1.DeleteConsumerResponse
		err = c.change.Apply(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			last, err = client.Call(ctx, &c.client, c.api.DeleteConsumer, &warifuv1.DeleteConsumerRequest{
				Tenant: c.client.Tenant(), Name: args[0], Change: c.change.Message(version, dryRun),
			})
			return last.GetConsequence(), err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, last, func(w io.Writer) { output.Row(w, c.change.Summary("deleted", output.Plain(args[0]))) })
	}
	return cmd
}

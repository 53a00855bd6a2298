package admincmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// ResultsCommand returns `warifu results`.
func ResultsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "results", Short: "Destroy stored results", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Example: "  warifu results shred --consumer signups --dry-run",
	}
	cmd.AddCommand(newResultsShred(sys))
	return cmd
}

func newResultsShred(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var consumer string
	var all bool
	cmd := &cobra.Command{
		Use: "shred", Short: "Destroy the data keys of a consumer's or tenant's stored results", Args: cobra.NoArgs,
		Long: `Destroys the data keys that encrypt the stored results of a consumer or a whole tenant.
Duplicates are still detected, but their responses no longer include a result or its
metadata. This cannot be undone. The server must have seal_key_files.

Results that were stored unencrypted are only hidden. They stay in the store's files
until their records expire or are erased, and in backups.

--consumer needs a declared consumer. Results from before its declaration are encrypted
with the tenant's data key, so --consumer hides them, and only --all destroys their key.`,
		Example: `  warifu results shred --consumer signups --reason "erasure request"
  warifu results shred --all --tenant shop --dry-run`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().StringVar(&consumer, "consumer", "", "shred the results of this consumer")
	cmd.Flags().BoolVar(&all, "all", false, "shred the results of all of the tenant's consumers (requires --tenant)")
	cmd.MarkFlagsMutuallyExclusive("consumer", "all")
	_ = cmd.RegisterFlagCompletionFunc("consumer", c.client.CompleteConsumers)
	cmd.RunE = func(*cobra.Command, []string) error {
		if consumer == "" && !all {
			return exit.Usagef("pass --consumer, or --all for the whole tenant")
		}
		if all && c.client.Tenant() == "" {
			return exit.Usagef("--all requires --tenant, to guard against shredding the wrong tenant's results")
		}
		if err := c.prepare(); err != nil {
			return err
		}
		version, err := c.change.Version(func() (int64, error) { return c.versionOf(cmd.Context(), consumer) })
		if err != nil {
			return err
		}
		name := consumer
		if all {
			name = c.client.Tenant()
		}
		var last *warifuv1.ShredResultsResponse
		err = c.change.Apply(cmd.Context(), name, true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			last, err = client.Call(ctx, &c.client, c.api.ShredResults, &warifuv1.ShredResultsRequest{
				Tenant: c.client.Tenant(), Consumer: consumer, Change: c.change.Message(version, dryRun),
			})
			return last.GetConsequence(), err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, last, func(w io.Writer) { output.Row(w, c.change.Summary("shredded", "the results of "+output.Plain(name))) })
	}
	return cmd
}

// versionOf returns the consumer's version, or the tenant's if consumer is empty.
func (c *tenantAdminCommand) versionOf(ctx context.Context, consumer string) (int64, error) {
	if consumer != "" {
		found, err := c.consumer(ctx, consumer)
		if exit.CodeOf(err) == exit.NotFound {
			return 0, fmt.Errorf("%w; to hide the results of an undeclared consumer, run 'warifu consumers put %s' and shred again; "+
				"to destroy their data key, which the tenant's consumers share, pass --all instead", err, output.ShellWord(output.Plain(consumer)))
		}
		return found.GetVersion(), err
	}
	api, err := c.client.PlatformAdmin()
	if err != nil {
		return 0, err
	}
	found, err := client.Call(ctx, &c.client, api.GetTenant, &warifuv1.GetTenantRequest{Name: c.client.Tenant()})
	if exit.CodeOf(err) == exit.Denied {
		return 0, exit.With(exit.Denied, fmt.Errorf("reading the tenant's version requires a platform admin key; use one, or pass --expected-version: %w", err))
	}
	return found.GetTenant().GetVersion(), err
}

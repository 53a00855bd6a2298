package admincmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// DataKeysCommand returns `warifu data-keys`. Package storecmd provides the rewrap subcommand.
func DataKeysCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "data-keys", Short: "Manage the keys that encrypt results at rest", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `Results are encrypted with a data key of their consumer or tenant. Data keys are in turn
encrypted (wrapped) with a key-encryption key from the seal_key_files setting.`,
		Example: `  warifu data-keys rotate --tenant shop --reason "yearly rotation"
  warifu data-keys rewrap --config /etc/warifu/config.yaml --reason "new key-encryption key"`,
	}
	cmd.AddCommand(newDataKeysRotate(sys))
	return cmd
}

func newDataKeysRotate(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var consumer string
	cmd := &cobra.Command{
		Use: "rotate", Short: "Encrypt new results with a new data key; existing results stay readable", Args: cobra.NoArgs,
		Example: `  warifu data-keys rotate --tenant shop --reason "yearly rotation"
  warifu data-keys rotate --consumer payments --reason "yearly rotation"`,
	}
	c.bind(sys, cmd)
	cmd.Flags().StringVar(&consumer, "consumer", "", "rotate this consumer's key (default: the tenant's key, which consumers without their own use)")
	_ = cmd.RegisterFlagCompletionFunc("consumer", c.client.CompleteConsumers)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.prepare(); err != nil {
			return err
		}
		var created *warifuv1.RotateDataKeyResponse
		err := c.change.Apply(cmd.Context(), consumer, false, func(ctx context.Context, dryRun bool) (_ *warifuv1.Consequence, err error) {
			created, err = client.Call(ctx, &c.client, c.api.RotateDataKey, &warifuv1.RotateDataKeyRequest{
				Tenant: c.client.Tenant(), Consumer: consumer, Change: c.change.Message(0, dryRun),
			})
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, created, func(w io.Writer) {
			output.Row(w, c.change.Summary("created", fmt.Sprintf("data key %d", created.GetDataKeyId())))
		})
	}
	return cmd
}

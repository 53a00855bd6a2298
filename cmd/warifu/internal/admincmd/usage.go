package admincmd

import (
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// UsageCommand returns `warifu usage`.
func UsageCommand(sys *system.System) *cobra.Command {
	var c teamCommand
	cmd := &cobra.Command{
		Use: "usage", Short: "Show what a tenant uses of its quotas", GroupID: cmdline.GroupAdmin, Args: cobra.NoArgs,
		Long: `Shows what a tenant uses of its quotas. Numbers of records are those of the last
count; rates are those of the last minute on the server that answers.`,
	}
	c.bindRead(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
			return err
		}
		now, err := client.Call(cmd.Context(), &c.client, c.api.GetUsage, &warifuv1.GetUsageRequest{Tenant: c.client.Tenant()})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, now, func(w io.Writer) {
			output.Row(w, "WHAT", "USED", "LIMIT")
			for _, u := range now.GetUsage() {
				limit := "none"
				if u.GetLimit() > 0 {
					limit = output.Number(u.GetLimit())
				}
				output.Row(w, output.Plain(u.GetWhat()), output.Number(u.GetUsed()), limit)
			}
			output.Row(w, "")
			output.Row(w, "CONSUMER", "KEYS", "LIVE", "IN DOUBT", "BYTES")
			for _, u := range now.GetConsumers() {
				name := output.Plain(u.GetConsumer())
				if name == "" {
					name = "(others)"
				}
				output.Row(w, name, output.Number(u.GetRetainedKeys()), output.Number(u.GetLiveLeases()), output.Number(u.GetInDoubt()), output.Number(u.GetStoredBytes()))
			}
			output.Row(w, "")
			output.Row(w, "counted at "+output.Time(now.GetCountedAt()))
		})
	}
	return cmd
}

package admincmd

import (
	"cmp"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
)

// usageBytes is the name of the storage quota in a usage response.
const usageBytes = "bytes"

// UsageCommand returns `warifu usage`.
func UsageCommand(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "usage", Short: "Show a tenant's usage and quotas", Args: cobra.NoArgs,
		Long: `Shows a tenant's usage and quotas. Expired records do not count. Record counts can
lack the last few seconds of other servers. Rates cover the last minute on the server
that responds.`,
		Example: `  warifu usage
  warifu usage --tenant shop -o json`,
	}
	c.bindRead(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		usage, err := client.Call(cmd.Context(), &c.client, c.api.GetUsage, &warifuv1.GetUsageRequest{Tenant: c.client.Tenant()})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, usage, func(w io.Writer) {
			output.Row(w, "RESOURCE", "USED", "LIMIT")
			for _, u := range usage.GetUsage() {
				used, limit := output.Number(u.GetUsed()), output.Number(u.GetLimit())
				if u.GetWhat() == usageBytes {
					used = format.Size(float64(u.GetUsed()))
					limit += " (" + format.Size(float64(u.GetLimit())) + ")" // keep the exact number too, for pasting into a flag
				}
				if u.GetLimit() <= 0 {
					limit = "none"
				}
				output.Row(w, output.Plain(u.GetWhat()), used, limit)
			}
			output.Row(w, "")
			output.Row(w, "CONSUMER", "RECORDS", "ACTIVE LEASES", "IN DOUBT", "SIZE")
			for _, u := range usage.GetConsumers() {
				name := cmp.Or(output.Plain(u.GetConsumer()), "(others)")
				output.Row(w, name, output.Number(u.GetRetainedKeys()), output.Number(u.GetLiveLeases()), output.Number(u.GetInDoubt()),
					format.Size(float64(u.GetStoredBytes())))
			}
			output.Row(w, "")
			output.Row(w, "counted at "+output.Time(usage.GetCountedAt()))
		})
	}
	return cmd
}

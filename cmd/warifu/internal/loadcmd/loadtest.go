// Package loadcmd implements `warifu loadtest`.
package loadcmd

import (
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// Command returns `warifu loadtest`.
func Command(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "loadtest", Short: "Run load tests and compare their reports", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Example: `  warifu loadtest run steady --out after
  warifu loadtest compare before.json after.json --fail-above 20%`,
	}
	cmd.AddCommand(newLoadtestPrepare(sys), newLoadtestRun(sys), newLoadtestMerge(sys), newLoadtestCompare(sys), newLoadtestServer(sys))
	return cmd
}

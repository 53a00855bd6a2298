// Package cmdline holds the conventions that all commands follow: commands that only group others,
// and the grouping and parsing of flags.
package cmdline

import (
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// NeedsCommand is the RunE of a command that only groups subcommands.
func NeedsCommand(cmd *cobra.Command, _ []string) error {
	return exit.Usagef("'%s' requires a subcommand; see --help", cmd.CommandPath())
}

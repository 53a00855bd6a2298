package cli

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func newVersion(sys *system.System) *cobra.Command {
	var out output.Flag
	cmd := &cobra.Command{
		Use: "version", Short: "Print the version", Args: cobra.NoArgs,
		Example: "  warifu version -o json",
		RunE: func(*cobra.Command, []string) error {
			if err := out.Validate(); err != nil {
				return err
			}
			v := sys.Build()
			return out.Write(sys.Stdout, v, func(w io.Writer) {
				output.Row(w, "warifu", v.Version)
				if v.Commit != "" {
					output.Row(w, "commit", v.Commit)
				}
				output.Row(w, "go", v.Go)
				output.Row(w, "platform", v.Platform)
			})
		},
	}
	out.Bind(cmd)
	return cmd
}

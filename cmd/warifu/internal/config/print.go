package config

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// Command returns `warifu config`.
func Command(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{Use: "config", Short: "Look at the server's configuration", GroupID: cmdline.GroupTools, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand}
	cmd.AddCommand(newConfigPrint(sys))
	return cmd
}

func newConfigPrint(sys *system.System) *cobra.Command {
	var effective bool
	cmd := &cobra.Command{
		Use: "print", Short: "List the settings of `warifu serve`, or check and print those in force", Args: cobra.NoArgs,
		Long: `Lists the settings with their defaults and variables.

With --effective it checks what 'warifu serve' would start with and prints it as
YAML: defaults, file, WARIFU_* variables and flags together. It refuses what serve
refuses before it opens anything: faults of settings and tenants, plain listening
where others can listen in, and files with certificates and keys that are missing,
short, open to others, or not what they should be. It does not ask whether the
address is free, and not for the store. Key hashes and passwords are masked.`,
	}
	BindFlags(cmd, ServeDefault)
	cmd.Flags().BoolVar(&effective, "effective", false, "check and print the values that would be in force")
	cmd.RunE = func(*cobra.Command, []string) error {
		if !effective {
			return printSettings(sys)
		}
		c, err := Load(sys, cmd.Flags(), ServeDefault)
		if err != nil {
			return err
		}
		if _, err := TenantTable(c.Tenants); err != nil {
			return err
		}
		if err := c.CheckServing(sys); err != nil {
			return err
		}
		return output.WriteYAML(sys.Stdout, masked(c.written))
	}
	return cmd
}

func printSettings(sys *system.System) error {
	out := output.Flag{Format: output.Table}
	return out.Write(sys.Stdout, nil, func(w io.Writer) {
		output.Row(w, "KEY", "VARIABLE", "FLAG", "DEFAULT", "MEANING")
		for _, s := range Settings {
			output.Row(w, s.Key, s.Variable(), "--"+s.Flag(), s.Serve, s.Help)
		}
		output.Row(w, "tenants", "-", "-", "-", "tenants with their keys and consumers; file only")
	})
}

// masked is a copy of the configuration as it was written, without secrets.
func masked(value any) any {
	switch v := value.(type) {
	case map[string]any:
		out := make(map[string]any, len(v))
		for name, inner := range v {
			if out[name] = masked(inner); strings.Contains(name, "secret") {
				out[name] = output.MaskedSecret
			} else if text, ok := inner.(string); ok && name == "store" {
				out[name] = maskURL(text)
			} else if ok && name == "webhook_url" {
				out[name] = maskWebhook(text)
			}
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = masked(v[i])
		}
		return out
	}
	return value
}

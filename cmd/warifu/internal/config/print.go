package config

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// Command returns `warifu config`.
func Command(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "config", Short: "Show and validate the server configuration", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Example: "  warifu config print --effective --config warifu.yaml",
	}
	cmd.AddCommand(newConfigPrint(sys))
	return cmd
}

func newConfigPrint(sys *system.System) *cobra.Command {
	var effective bool
	cmd := &cobra.Command{
		Use: "print", Short: "List the server's settings, or validate and print their effective values", Args: cobra.NoArgs,
		Long: `Lists every setting with its default and its environment variable.

With --effective, the command merges the defaults, the file, WARIFU_* variables
and flags, and prints the result as YAML. Key hashes and passwords are masked.
It runs the startup checks of 'warifu serve' on settings, tenants, certificates,
key files and plain HTTP listeners. It does not bind the address or open the store.`,
		Example: `  warifu config print
  warifu config print --effective --config warifu.yaml`,
	}
	BindFlags(cmd, ServeDefault)
	cmd.Flags().BoolVar(&effective, "effective", false, "validate and print the values that 'warifu serve' would use")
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
		return c.print(sys.Stdout)
	}
	return cmd
}

// print writes the settings as a file that --config accepts, except for masked secrets.
func (c *Config) print(w io.Writer) error {
	values := map[string]any{}
	for key, v := range c.raw {
		var plain any
		if err := v.node.Decode(&plain); err != nil {
			return fmt.Errorf("print %s: %w", key, err)
		}
		values[key] = plain
	}
	if !c.raw["data"].isSet() && (c.Store != "" || c.StoreFile != "") {
		delete(values, "data") // a file that sets both data and store would be rejected
	}
	return output.WriteYAML(w, masked(values))
}

func printSettings(sys *system.System) error {
	out := output.Flag{Format: output.Table}
	return out.Write(sys.Stdout, nil, func(w io.Writer) {
		output.Row(w, "KEY", "VARIABLE", "FLAG", "DEFAULT", "MEANING")
		for _, s := range Settings {
			output.Row(w, s.Key, s.Variable(), "--"+s.Flag(), s.Serve, s.Help)
		}
		output.Row(w, "tenants", "-", "-", "-", "tenants with their keys and consumers (configuration file only)")
	})
}

// masked returns a deep copy of a decoded YAML value with its secrets masked.
func masked(value any) any {
	switch v := value.(type) {
	case map[string]any:
		out := make(map[string]any, len(v))
		for name, inner := range v {
			if out[name] = masked(inner); strings.Contains(strings.ToLower(name), "secret") && inner != "" {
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

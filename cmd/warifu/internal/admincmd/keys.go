package admincmd

import (
	"encoding/hex"
	"io"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
)

type newKey struct {
	Key          string `json:"key"`
	ID           string `json:"id"`
	SecretSHA256 string `json:"secretSha256"`
}

const envHelp = "environment label in the key's text, 1-16 characters of [a-z0-9]"

// KeysCommand returns `warifu keys`. Package storecmd provides the bootstrap subcommand.
func KeysCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "keys", Short: "Create, rotate and revoke API keys", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `'bootstrap' writes the first platform admin key directly to the store. 'create',
'list', 'rotate' and 'revoke' call a server. 'new' works offline and generates a key
for a tenant that is defined in the server's configuration file.`,
		Example: `  warifu keys bootstrap --data /var/lib/warifu
  warifu keys create --tenant shop --scope claim,read --reason "key for the workers"
  warifu keys list --tenant shop`,
	}
	cmd.AddCommand(newKeysCreate(sys), newKeysList(sys), newKeysRotate(sys), newKeysRevoke(sys), newKeysNew(sys))
	return cmd
}

func newKeysNew(sys *system.System) *cobra.Command {
	var out output.Flag
	var env string
	cmd := &cobra.Command{
		Use: "new", Short: "Generate an API key offline, for a server's configuration file", Args: cobra.NoArgs,
		Long: `Generates an API key without calling a server. The key is printed once and is not
stored. Give it to the client, and add its 'id' and 'secret_sha256' to the server's
configuration file.`,
		Example: "  warifu keys new --env test",
		RunE: func(*cobra.Command, []string) error {
			if err := out.Validate(); err != nil {
				return err
			}
			if !tenant.ValidEnv(env) {
				return exit.Usagef("--env %q must be 1-16 characters of [a-z0-9]", env)
			}
			text, key := tenant.NewKey(env)
			created := newKey{Key: text, ID: key.ID, SecretSHA256: hex.EncodeToString(key.SecretSHA256[:])}
			return out.Write(sys.Stdout, created, func(w io.Writer) {
				output.Row(w, "# Give this key to the client. It is shown only once.")
				output.Row(w, "WARIFU_API_KEY="+created.Key)
				output.Row(w, "")
				output.Row(w, "# Add these lines to the tenant's keys in the server's configuration file.")
				output.Row(w, `- id: "`+created.ID+`"`)
				output.Row(w, `  secret_sha256: "`+created.SecretSHA256+`"`)
			})
		},
	}
	cmd.Flags().StringVar(&env, "env", "live", envHelp)
	out.Bind(cmd)
	return cmd
}

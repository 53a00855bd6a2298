package admincmd

import (
	"encoding/hex"
	"io"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
)

type newKey struct {
	Key          string `json:"key"`
	ID           string `json:"id"`
	SecretSHA256 string `json:"secretSha256"`
}

// KeysCommand returns `warifu keys` without the subcommand that opens a store.
func KeysCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "keys", Short: "Make, rotate and revoke API keys", GroupID: cmdline.GroupAdmin, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `'bootstrap' makes the first key of the platform, in the store itself. 'create',
'list', 'rotate' and 'revoke' ask a server. 'new' makes a key for a configuration
file and asks nobody.`,
	}
	cmd.AddCommand(newKeysCreate(sys), newKeysList(sys), newKeysRotate(sys), newKeysRevoke(sys), newKeysNew(sys))
	return cmd
}

func newKeysNew(sys *system.System) *cobra.Command {
	var out output.Flag
	var env string
	cmd := &cobra.Command{
		Use: "new", Short: "Make an API key offline, and the lines that make a server accept it", Args: cobra.NoArgs,
		Long: `Makes an API key. It is printed once and stored nowhere: give 'key' to the
client and put 'id' and 'secret_sha256' into the server's configuration.`,
		RunE: func(*cobra.Command, []string) error {
			if err := out.Validate(); err != nil {
				return err
			}
			text, key := tenant.NewKey(env)
			made := newKey{Key: text, ID: key.ID, SecretSHA256: hex.EncodeToString(key.SecretSHA256[:])}
			return out.Write(sys.Stdout, made, func(w io.Writer) {
				output.Row(w, "# for the client, shown once")
				output.Row(w, "WARIFU_API_KEY="+made.Key)
				output.Row(w, "")
				output.Row(w, "# for the server's configuration, under the tenant's keys")
				output.Row(w, `- id: "`+made.ID+`"`)
				output.Row(w, `  secret_sha256: "`+made.SecretSHA256+`"`)
			})
		},
	}
	cmd.Flags().StringVar(&env, "env", "live", "a word in the key that tells people where it belongs: 1-16 of [a-z0-9]")
	out.Bind(cmd)
	return cmd
}

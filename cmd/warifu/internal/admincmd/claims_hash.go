package admincmd

import (
	"cmp"
	"io"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/interceptor"
)

// hashKeyVariable also configures the server, as its log_hash_key_file setting.
const hashKeyVariable = "WARIFU_LOG_HASH_KEY_FILE"

type hashedEvent struct {
	EventID string `json:"eventId"`
	Hash    string `json:"hash"`
}

func newClaimsHash(sys *system.System) *cobra.Command {
	var out output.Flag
	var keyFile string
	cmd := &cobra.Command{
		Use: "hash EVENT_ID", Short: "Print the hash that identifies an event in server logs", Args: cobra.ExactArgs(1),
		Long: `Server logs contain a keyed hash in place of each event ID. This command prints the
hash so that you can search the logs for it. It needs the key in the server's
log_hash_key_file. A server without that setting generates a random key at startup,
so its hashes cannot be reproduced.`,
		Example:           "  warifu claims hash order-1042 --key-file /etc/warifu/log-hash.key",
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	out.Bind(cmd)
	cmd.Flags().StringVar(&keyFile, "key-file", "", "`file` with the server's log hash key ("+hashKeyVariable+")")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		keyFile = cmp.Or(keyFile, sys.Env(hashKeyVariable))
		if keyFile == "" {
			return exit.Usagef("--key-file is required: pass the server's log_hash_key_file")
		}
		key, err := system.ReadSecretFile(keyFile)
		if err != nil {
			return exit.With(exit.Usage, err)
		}
		if len(key) < interceptor.EventHashKeyBytesMin {
			return exit.Usagef("--key-file: the key in %s has %d bytes, but must have at least %d", keyFile, len(key), interceptor.EventHashKeyBytesMin)
		}
		shown := hashedEvent{EventID: args[0], Hash: interceptor.EventHash([]byte(key), args[0])}
		return out.Write(sys.Stdout, shown, func(w io.Writer) { output.Row(w, shown.Hash) })
	}
	return cmd
}

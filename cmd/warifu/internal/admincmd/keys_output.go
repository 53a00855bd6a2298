package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"uuid"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
)

// keyOutput delivers a new key's secret: to the --out file, or else to standard output.
type keyOutput struct {
	cmd   *cobra.Command
	path  string
	file  *system.PendingSecret
	saved bool
}

func (o *keyOutput) bind(cmd *cobra.Command) {
	o.cmd = cmd
	cmd.Flags().StringVar(&o.path, "out", "", "write the key to this `file` with mode 0600, replacing it atomically, instead of printing it")
}

// open checks the file. It must be called before the key is created.
func (o *keyOutput) open() (err error) {
	switch {
	case !o.cmd.Flags().Changed("out"):
		return nil
	case o.path == "" || o.path == "-": // an unset shell variable must not print the key
		return exit.Usagef("--out must name a file; omit it to print the key")
	}
	if o.file, err = system.OpenPendingSecret(o.path); err != nil {
		return exit.With(exit.Usage, fmt.Errorf("--out: %w; nothing was changed", err))
	}
	return nil
}

func (o *keyOutput) close() {
	if o.file != nil {
		o.file.Close()
	}
}

// keyToRotate returns the ID in args, or else that of the key in the file.
func (o *keyOutput) keyToRotate(args []string) (string, error) {
	switch {
	case len(args) > 0:
		return args[0], checkKeyID(args[0])
	case o.path == "":
		return "", exit.Usagef("pass a key ID, or --out with the file that holds the key")
	}
	key, err := system.ReadSecretFile(o.path)
	if err != nil {
		return "", exit.With(exit.Usage, fmt.Errorf("--out: %w; pass a key ID", err))
	}
	id, _, ok := tenant.ParseKey(key)
	if !ok {
		return "", exit.Usagef("--out: %s holds no API key; pass a key ID", o.path)
	}
	return id, nil
}

// lostKeyAdvice says how to replace a key whose secret nobody has.
func lostKeyAdvice(k *warifuv1.Key) string {
	return "run 'warifu keys revoke' for key " + output.Plain(k.GetId()) +
		", and create another; if no admin key works any more, run 'warifu keys bootstrap --force' on the store first"
}

// save moves the secret to the file, if there is one. If that fails, it revokes the key. If that
// fails too, as it does for the last admin key, it rescues the secret.
func (o *keyOutput) save(ctx context.Context, c *tenantAdminCommand, k *warifuv1.Key, secret *string) error {
	if o.file == nil || *secret == "" {
		return nil
	}
	text := *secret
	err := o.file.Write(text)
	if *secret, o.saved = "", err == nil; o.saved {
		return nil
	}
	_, failed := client.Call(ctx, &c.client, c.api.RevokeKey, &warifuv1.RevokeKeyRequest{
		Tenant: c.client.Tenant(), Id: k.GetId(), Change: &warifuv1.Change{Reason: "the key could not be saved", ChangeId: uuid.New().String()},
	})
	if failed != nil {
		return c.sys.RescueSecret(text, lostKeyAdvice(k), errors.Join(err, fmt.Errorf("revoke the new key: %w", failed)))
	}
	return fmt.Errorf("%w; the new key was revoked", err)
}

// printWithSecret is client.PrintMessage for a response that may hold a new secret.
func printWithSecret(sys *system.System, out *output.Flag, m proto.Message, secret, recovery string, table func(io.Writer)) error {
	return sys.PrintSecret(secret, recovery, func(w io.Writer) error {
		v, err := output.ProtoJSON(m)
		if err != nil {
			return err
		}
		return out.Write(w, v, table)
	})
}

func (o *keyOutput) describe(w io.Writer, k *warifuv1.Key, secret string) {
	switch {
	case o.saved:
		output.Row(w, "# The key was written to "+output.Plain(o.path)+".")
	case secret == "":
		output.Row(w, "# Dry run: no key was created.")
	default:
		output.Row(w, "# Give this key to the client. It is shown only once.")
		output.Row(w, "WARIFU_API_KEY="+secret)
	}
	output.Row(w, "")
	describeKey(w, k)
}

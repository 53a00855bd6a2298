package storecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/signal"
	"slices"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sealed"
)

// rewrapActor names this command in the audit log, which normally names the caller's API key.
const rewrapActor = "data-keys rewrap"

type rewrapReport struct {
	KEK      string `json:"kek"`
	Rows     int    `json:"rows"` // tenants and consumers updated
	Keys     int    `json:"keys"` // data keys (which encrypt results) that were re-encrypted
	Webhooks int    `json:"webhooks"`
	Store    string `json:"store"`
}

// DataKeysRewrapCommand returns `warifu data-keys rewrap`.
func DataKeysRewrapCommand(sys *system.System) *cobra.Command {
	r := &rewrapCommand{sys: sys}
	cmd := &cobra.Command{
		Use: "rewrap", Short: "Re-encrypt all data keys with the first key in seal_key_files", Args: cobra.NoArgs,
		Long: `Re-encrypts (wraps) every data key and encrypted webhook with the first key-encryption
key in seal_key_files, so that you can remove the other keys. It works directly on the
store and does not touch results. It reports the keys that fail and continues with the
rest. Run it again to retry them.

To replace a key-encryption key:

  1. Write 32 random bytes to a file, in hexadecimal or base64 (openssl rand -hex 32).
     List the new key first, under an ID that was never used before:
     new=/path/new.key,old=/path/old.key. Servers that share a database
     must all have a key before any of them uses it. For those, list the new key last
     and restart all servers before you move it to the front.
  2. With the embedded store, stop the server, run this command and start the server.
     With a database, restart all servers with both keys and run this command.
  3. With a database, run this command again and check that it reports 0 data keys
     and 0 webhooks.
  4. Remove the old key from seal_key_files and restart.
  5. Keep the old key for as long as you keep earlier backups, because they need it.

Only one process can open an embedded store, so stop its server first. Servers on a
database can keep running, and see the change within 5 s.`,
		Example: `  warifu data-keys rewrap --config /etc/warifu/config.yaml --reason "new key-encryption key"
  warifu data-keys rewrap --data /var/lib/warifu --seal-key-files new=new.key,old=old.key --reason "yearly rotation"`,
	}
	config.BindStoreFlags(cmd)
	config.BindSettings(cmd, "data", "seal_key_files")
	r.out.Bind(cmd)
	cmd.Flags().StringVar(&r.reason, "reason", "", reasonHelp+" (required)")
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := r.validate(); err != nil {
			return err
		}
		c, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
		if err != nil {
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		return r.run(ctx, c)
	}
	return cmd
}

type rewrapCommand struct {
	sys    *system.System
	out    output.Flag
	reason string
}

func (r *rewrapCommand) validate() error {
	if err := checkReason(r.reason); err != nil {
		return err
	}
	return r.out.Validate()
}

func (r *rewrapCommand) run(ctx context.Context, c *config.Config) (err error) {
	keks, err := c.KEKs()
	if err != nil {
		return exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
	}
	if len(keks) == 0 {
		return exit.Usagef("seal_key_files is empty; list the new key first, followed by the keys used so far")
	}
	if !c.Target().IsSQL() && !stores.Exists(c.Target().Dir) { // OpenRegistry would create an empty store
		return exit.With(exit.Precondition, fmt.Errorf("there is no store in %s; pass its location with --data or --store", c.Target().Dir))
	}
	reg, closeStore, err := stores.OpenRegistry(ctx, r.sys, c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore()) }()
	done, err := r.wrap(ctx, reg, keks)
	if err != nil {
		err = r.explainMissingKEK(ctx, reg, keks, c.Target().WrapError("wrap all data keys in", err))
	}
	// Report partial progress after an error too.
	return errors.Join(err, r.print(rewrapReport{KEK: keks[0].ID(), Rows: done.Rows, Keys: done.Keys, Webhooks: done.Webhooks, Store: c.Target().String()}))
}

func (r *rewrapCommand) wrap(ctx context.Context, reg registry.Registry, keks []sealed.KEK) (sealed.Rewrapped, error) {
	ring, err := sealed.NewRing(sealed.RingConfig{Registry: reg, KEKs: keks, Clock: r.sys.Now})
	if err != nil {
		return sealed.Rewrapped{}, err
	}
	return ring.Rewrap(ctx, keks[0].ID(), registry.AuditEntry{Actor: rewrapActor, Reason: r.reason})
}

// explainMissingKEK turns err into a usage error if a data key or a webhook needs a key-encryption
// key that is not configured, since a retry would not help.
func (r *rewrapCommand) explainMissingKEK(ctx context.Context, reg registry.Registry, keks []sealed.KEK, err error) error {
	all, loadErr := reg.Load(ctx, 0)
	if loadErr != nil {
		return err
	}
	needed := slices.Collect(maps.Keys(stores.LiveKeys(&all)))
	for i := range all.Tenants {
		needed = append(needed, all.Tenants[i].Webhook.KEKs()...)
	}
	for _, id := range needed {
		if !slices.ContainsFunc(keks, func(k sealed.KEK) bool { return k.ID() == id }) {
			return exit.With(exit.Usage, fmt.Errorf("%w\nadd key %q to seal_key_files", err, id))
		}
	}
	return err
}

func (r *rewrapCommand) print(done rewrapReport) error {
	return r.out.Write(r.sys.Stdout, done, func(w io.Writer) {
		output.Row(w, "wrapped with", output.Plain(done.KEK))
		output.Row(w, "data keys", strconv.Itoa(done.Keys))
		output.Row(w, "tenants and consumers", strconv.Itoa(done.Rows))
		output.Row(w, "webhooks", strconv.Itoa(done.Webhooks))
		output.Row(w, "store", done.Store)
	})
}

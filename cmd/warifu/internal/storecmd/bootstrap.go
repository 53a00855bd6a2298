package storecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// bootstrapActor names this command in the audit log, which normally names the caller's API key.
const bootstrapActor = "bootstrap"

const (
	// bootstrapLease prevents concurrent bootstraps from each creating a key.
	bootstrapLease    = "keys.bootstrap"
	bootstrapLeaseTTL = time.Minute
	changeAttemptsMax = 3
)

type bootstrapKey struct {
	Key    string   `json:"key,omitempty"`
	ID     string   `json:"id"`
	Scopes []string `json:"scopes"`
	Store  string   `json:"store"`
}

// KeysBootstrapCommand returns `warifu keys bootstrap`.
func KeysBootstrapCommand(sys *system.System) *cobra.Command {
	b := &bootstrapCommand{sys: sys}
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Create the first platform admin key directly in the store", Args: cobra.NoArgs,
		Long: `Creates a platform admin key directly in the store, and prints it once or writes it to
the --out file. 'warifu init' does this too, and sets up the rest of an installation.
The command fails if an active platform admin key exists. If that
key is lost, pass --force.

Only one process can open an embedded store, so stop its server first. Servers on a
database can keep running, and accept the key within 5 s.`,
		Example: `  warifu keys bootstrap --data /var/lib/warifu --scope read,resolve --out admin.key
  warifu keys bootstrap --store-file /run/secrets/store-url --force --reason "the admin key was lost"`,
	}
	config.BindStoreFlags(cmd)
	config.BindSettings(cmd, "data")
	b.out.Bind(cmd)
	cmd.Flags().StringVar(&b.reason, "reason", "first platform admin key", reasonHelp)
	cmd.Flags().StringSliceVar(&b.extraScopes, "scope", nil, "scopes to add to admin:platform and admin:tenant: read, resolve")
	cmd.Flags().StringVar(&b.env, "env", "live", "environment label in the key's text, 1-16 characters of [a-z0-9]")
	cmd.Flags().StringVar(&b.file, "out", "", "write the key to this `file` with mode 0600, replacing it atomically, instead of printing it")
	cmd.Flags().BoolVar(&b.force, "force", false, "create a key even if an active platform admin key exists")
	_ = cmd.RegisterFlagCompletionFunc("scope", cobra.FixedCompletions([]string{"read", "resolve"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) error {
		if cmd.Flags().Changed("out") && (b.file == "" || b.file == "-") {
			return exit.Usagef("--out must name a file; omit it to print the key")
		}
		if err := b.validate(); err != nil {
			return err
		}
		c, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
		if err != nil {
			return err
		}
		return b.run(cmd.Context(), c)
	}
	return cmd
}

type bootstrapCommand struct {
	sys         *system.System
	out         output.Flag
	reason      string
	extraScopes []string
	env         string
	file        string
	force       bool
}

func (b *bootstrapCommand) validate() error {
	for i, name := range b.extraScopes {
		if b.extraScopes[i] = input.Fold(name); !slices.Contains([]string{"read", "resolve"}, b.extraScopes[i]) {
			return exit.Usagef("--scope must be read or resolve, not %q; the key always has admin:platform and admin:tenant", name)
		}
	}
	if !tenant.ValidEnv(b.env) {
		return exit.Usagef("--env must be 1-16 characters of [a-z0-9], not %q", b.env)
	}
	if err := checkReason(b.reason); err != nil {
		return err
	}
	return b.out.Validate()
}

func (b *bootstrapCommand) run(ctx context.Context, c *config.Config) (err error) {
	var file *system.PendingSecret
	if b.file != "" {
		if file, err = system.OpenPendingSecret(b.file); err != nil {
			return exit.Usagef("--out: %w; nothing was changed", err)
		}
		defer file.Close()
	}
	reg, closeStore, err := stores.OpenRegistry(ctx, b.sys, c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore()) }()
	text, row, err := b.createKey(ctx, reg)
	if err != nil {
		return c.Target().WrapError("create a key in", err)
	}
	created := bootstrapKey{Key: text, ID: row.ID, Scopes: row.Scopes, Store: c.Target().String()}
	recovery := "run the command again with --force, then revoke key " + row.ID
	if file != nil {
		if err := file.Write(text); err != nil {
			return b.sys.RescueSecret(text, recovery, err)
		}
		created.Key = ""
	}
	return b.sys.PrintSecret(created.Key, recovery, func(w io.Writer) error { return b.print(w, created) })
}

func (b *bootstrapCommand) print(to io.Writer, created bootstrapKey) error {
	return b.out.Write(to, created, func(w io.Writer) {
		if b.file != "" {
			output.Row(w, "# The key was written to "+output.Plain(b.file)+". It can administer all tenants in "+created.Store)
		} else {
			output.Row(w, "# This key is shown only once. It can administer all tenants in "+created.Store)
			output.Row(w, "WARIFU_API_KEY="+created.Key)
		}
		output.Row(w, "")
		output.Row(w, "id", created.ID)
		output.Row(w, "scopes", strings.Join(created.Scopes, ", "))
	})
}

func (b *bootstrapCommand) createKey(ctx context.Context, reg registry.Registry) (text string, created registry.Key, err error) {
	err = withBootstrapLease(ctx, b.sys, reg, func() error {
		text, created, err = b.addKey(ctx, reg)
		return err
	})
	return text, created, err
}

func (b *bootstrapCommand) addKey(ctx context.Context, reg registry.Registry) (text string, created registry.Key, err error) {
	all, err := reg.Load(ctx, 0)
	if err != nil {
		return "", created, err
	}
	if k := activePlatformKey(all.Keys, claim.FromTime(b.sys.Now())); k != nil && !b.force {
		return "", created, exit.With(exit.Conflict,
			fmt.Errorf("platform admin key %s already exists; use it to create other keys, or pass --force if it is lost", k.ID))
	}
	text, key := tenant.NewKey(b.env)
	scopes := []string{"admin:platform", "admin:tenant"}
	for _, name := range b.extraScopes {
		if !slices.Contains(scopes, name) {
			scopes = append(scopes, name)
		}
	}
	created = registry.Key{ID: key.ID, Secret: registry.Hash(key.SecretSHA256), Scopes: scopes, Note: "made by keys bootstrap"}
	return text, created, applyChange(ctx, reg, registry.Change{
		Keys:  []registry.Write[registry.Key]{registry.Put(created)},
		Audit: []registry.AuditEntry{keyAuditEntry(&created, bootstrapActor, b.reason)},
	})
}

// withBootstrapLease only warns if it cannot release the lease: that expires anyway, and the new key
// must not be lost.
func withBootstrapLease(ctx context.Context, sys *system.System, reg registry.Registry, run func() error) error {
	lease, held, err := reg.Lease(ctx, bootstrapLease, uuid.New().String(), bootstrapLeaseTTL)
	if err != nil {
		return err
	}
	if !held {
		return exit.With(exit.Conflict, errors.New("another bootstrap is running or was interrupted; try again in a minute"))
	}
	defer func() {
		if err := reg.Unlease(context.WithoutCancel(ctx), bootstrapLease, lease.Fence); err != nil {
			output.Row(sys.Stderr, fmt.Sprintf("warning: could not release the bootstrap lock, which expires within %v: %v", bootstrapLeaseTTL, err))
		}
	}()
	return run()
}

// activePlatformKey returns a platform admin key that is valid at now, or nil.
func activePlatformKey(keys []registry.Key, now claim.Time) *registry.Key {
	for i := range keys {
		k := &keys[i]
		if k.Tenant == 0 && !k.Deleted && k.Revoked == 0 && (k.Expires == 0 || k.Expires > now) && slices.Contains(k.Scopes, "admin:platform") {
			return k
		}
	}
	return nil
}

func keyAuditEntry(key *registry.Key, actor, reason string) registry.AuditEntry {
	after, _ := json.Marshal(struct { //nolint:errchkjson // strings always encode
		ID     string   `json:"id"`
		Scopes []string `json:"scopes"`
		Note   string   `json:"note"`
	}{key.ID, key.Scopes, key.Note})
	return registry.AuditEntry{Tenant: key.Tenant, Actor: actor, Action: "key.create", Target: key.ID, Reason: reason, After: after}
}

// applyChange retries a change whose outcome is unknown. The change ID makes that idempotent.
func applyChange(ctx context.Context, reg registry.Registry, change registry.Change) error {
	change.ID = registry.NewID()
	for try := 1; ; try++ {
		_, err := reg.Apply(ctx, change)
		if err != nil && try > 1 && !errors.Is(err, storage.ErrUnknown) { // an earlier try may have committed
			return fmt.Errorf("%w: %w", storage.ErrUnknown, err)
		}
		if err == nil || !errors.Is(err, storage.ErrUnknown) || try == changeAttemptsMax {
			return err
		}
	}
}

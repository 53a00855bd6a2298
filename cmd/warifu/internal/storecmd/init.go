package storecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
)

const initHelp = `Prepares an empty store for 'warifu serve'. The command creates the schema, the platform
admin key and the first tenant. It prints no secret, and writes these files to --dir:

  warifu.yaml      the servers' configuration
  store.url        the database URL, unless --store-file names a file that has it
  page-token.key   the key with which all servers sign page tokens
  admin.key        the platform admin key, which can also read and resolve claims
  TENANT.key       a key for the tenant's workers, with the scopes claim and read

Every server needs the first three. Only their owner can read the files.

The command replaces no file, and a second run changes nothing. It fails if the store
was set up with another admin key.`

// InitCommand returns `warifu init`.
func InitCommand(sys *system.System) *cobra.Command {
	i := &installer{sys: sys}
	cmd := &cobra.Command{
		Use: "init", Short: "Set up a new installation", Args: cobra.NoArgs, Long: initHelp,
		Example: `  warifu init --store 'postgres://warifu@db.example.com/warifu?sslmode=verify-full' --tenant shop
  warifu init --data /var/lib/warifu --dir /etc/warifu`,
	}
	config.BindSettings(cmd, "store", "store_file", "data")
	cmd.Flags().StringVar(&i.dir, "dir", ".", "`directory` for the configuration and the keys")
	cmd.Flags().StringVar(&i.tenant, "tenant", "", "`name` of the first tenant (default: create none)")
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if i.config, err = config.Load(sys, cmd.Flags(), config.ServeDefault); err != nil {
			return err
		}
		if sys.Env("WARIFU_LOG_LEVEL") == "" {
			i.config.LogLevel = "warn" // a line for each migration would bury the next steps
		}
		if err := i.validate(); err != nil {
			return err
		}
		return i.run(cmd.Context())
	}
	return cmd
}

type installer struct {
	sys    *system.System
	config *config.Config
	dir    string
	tenant string
}

func (i *installer) path(name string) string { return system.Absolute(filepath.Join(i.dir, name)) }

func (i *installer) validate() error {
	switch {
	case !i.config.NamesStore():
		return exit.Usagef("pass --store, --store-file or --data")
	case i.tenant != "" && !tenant.ValidName(i.tenant):
		return exit.Usagef("--tenant must be 1-%d characters of [A-Za-z0-9._-], not %q", tenant.NameCharsMax, i.tenant)
	case i.tenant+".key" == adminKeyFile || i.tenant+".key" == pageTokenFile:
		return exit.Usagef("--tenant: %s.key is the name of another file; add this tenant with 'warifu tenants create'", i.tenant)
	}
	if err := os.MkdirAll(i.dir, 0o700); err != nil {
		return exit.Usagef("--dir: %w", err)
	}
	return i.checkServerFiles()
}

func (i *installer) run(ctx context.Context) (err error) {
	if err := i.createSchema(ctx); err != nil {
		return err
	}
	reg, closeStore, err := stores.OpenRegistry(ctx, i.sys, i.config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore()) }()
	if err := withBootstrapLease(ctx, i.sys, reg, func() error { return i.createKeys(ctx, reg) }); err != nil {
		return i.config.Target().WrapError("set up", err)
	}
	if err := i.writeServerFiles(); err != nil {
		return err
	}
	i.printNextSteps(i.sys.Stdout)
	return nil
}

// createSchema leaves an installation in use alone, so that a wrong URL cannot upgrade it.
func (i *installer) createSchema(ctx context.Context) error {
	if !i.config.Target().IsSQL() {
		return nil
	}
	s, err := stores.OpenSchema(ctx, i.sys, i.config)
	if err != nil {
		return err
	}
	defer s.Close()
	status, err := s.Migrator.Status(ctx)
	if err != nil {
		return s.Target.WrapError("inspect", err)
	}
	if status.Version > 0 {
		return nil // opening the store names the command for pending migrations
	}
	if _, err := s.Migrator.Up(ctx); err != nil {
		return s.Target.WrapError("migrate", err)
	}
	return nil
}

func (i *installer) printNextSteps(w io.Writer) {
	word := func(name string) string { return output.ShellWord(filepath.Join(i.dir, name)) }
	output.Row(w, fmt.Sprintf("%s is ready. Start each server with:", i.config.Target()))
	output.Row(w, "  warifu serve --config "+word(configFile))
	output.Row(w, "The platform admin key is in "+word(adminKeyFile)+".")
	if i.tenant != "" {
		output.Row(w, fmt.Sprintf("The key for the workers of %s is in %s. Try it with:", i.tenant, word(i.tenant+".key")))
		output.Row(w, "  warifu once --api-key-file "+word(i.tenant+".key")+" --consumer hello --event-id 1 -- echo done")
	}
}

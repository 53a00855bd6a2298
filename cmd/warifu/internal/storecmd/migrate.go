package storecmd

import (
	"context"
	"fmt"
	"io"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage/sqlstore/migrate"
)

// MigrateCommand returns `warifu migrate`.
func MigrateCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "migrate", Short: "Bring the schema of a database up to this program", GroupID: cmdline.GroupServer, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `Servers never change the schema of their database: they refuse one that is older
than they need. Migrate before the new version is started. Servers of the version
before go on working on the new schema.

The database is that of --store, or of the configuration of 'warifu serve'.`,
	}
	cmd.AddCommand(newMigrateUp(sys), newMigrateStatus(sys), newMigratePrint(sys))
	return cmd
}

func newMigrateUp(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "up", Short: "Apply what is missing", Args: cobra.NoArgs,
		Long: `Applies what is missing, one statement at a time, and prints it. It may be ended
at any moment and run again; several at once wait for each other.`,
	}
	config.BindStoreFlags(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		s, err := openSchema(ctx, sys, cmd)
		if err != nil {
			return err
		}
		defer s.Close()
		applied, err := s.Migrator.Up(ctx)
		for _, step := range applied {
			if _, err := fmt.Fprintf(sys.Stdout, "applied %s (%s)\n", step.ID(), step.File); err != nil {
				return fmt.Errorf("print: %w", err)
			}
		}
		if err != nil {
			return s.Target.WrapError("migrate", err)
		}
		return sayVersion(ctx, s, sys.Stdout)
	}
	return cmd
}

func newMigrateStatus(sys *system.System) *cobra.Command {
	var out output.Flag
	cmd := &cobra.Command{
		Use: "status", Short: "Say where the schema is; code 6: something is missing", Args: cobra.NoArgs,
		Long: `Says where the schema is and what 'warifu migrate up' would apply, and changes
nothing. It ends with code 6 where something is missing, and with 0 where nothing
is, also when the schema is newer than this program.`,
	}
	config.BindStoreFlags(cmd)
	out.Bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		s, err := openSchema(cmd.Context(), sys, cmd)
		if err != nil {
			return err
		}
		defer s.Close()
		now, err := s.Migrator.Status(cmd.Context())
		if err != nil {
			return s.Target.WrapError("look at", err)
		}
		shown := statusOf(now)
		if err := out.Write(sys.Stdout, shown, shown.table); err != nil {
			return err
		}
		if len(shown.Pending) > 0 {
			return exit.With(exit.Schema, nil)
		}
		return nil
	}
	return cmd
}

func newMigratePrint(sys *system.System) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "print", Short: "Write what is missing as SQL, for databases that others look after", Args: cobra.NoArgs,
		Long: `Writes what 'warifu migrate up' would do as SQL that leaves the same behind. With
--all it writes the whole schema without connecting: of the store's URL only the
scheme is used then.`,
	}
	config.BindStoreFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "the whole schema, without asking the database what it has")
	cmd.RunE = func(*cobra.Command, []string) error {
		s, err := openSchema(cmd.Context(), sys, cmd)
		if err != nil {
			return err
		}
		defer s.Close()
		steps := s.Steps
		if !all {
			now, err := s.Migrator.Status(cmd.Context())
			if err != nil {
				return s.Target.WrapError("look at", err)
			}
			steps = now.Pending
		}
		if len(steps) == 0 {
			_, err := fmt.Fprintln(sys.Stderr, "nothing is missing")
			return err
		}
		return migrate.Print(sys.Stdout, s.Dialect, steps)
	}
	return cmd
}

// openSchema prepares the work on the schema of the configured store. It
// connects only when it is used.
func openSchema(ctx context.Context, sys *system.System, cmd *cobra.Command) (*stores.Schema, error) {
	c, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
	if err != nil {
		return nil, err
	}
	if !c.Target().IsSQL() {
		return nil, exit.Usagef("the embedded store in %s has no schema to migrate; --store names a database: cockroach://… or postgres://…", c.Target().Dir)
	}
	return stores.OpenSchema(ctx, sys, c)
}

func sayVersion(ctx context.Context, s *stores.Schema, w io.Writer) error {
	now, err := s.Migrator.Status(ctx)
	if err != nil {
		return s.Target.WrapError("look at", err)
	}
	text := fmt.Sprintf("the schema has version %d; nothing is missing", now.Version)
	if now.Newer {
		text += "; it is newer than this program"
	}
	_, err = fmt.Fprintln(w, text)
	return err
}

// schemaStatus is what `warifu migrate status` says.
type schemaStatus struct {
	Version   int64         `json:"version"`
	Known     int64         `json:"known"`
	Newer     bool          `json:"newer"`
	Pending   []pendingStep `json:"pending"`
	Holder    string        `json:"holder,omitempty"`
	HeldUntil string        `json:"heldUntil,omitempty"`
}

type pendingStep struct {
	ID   string `json:"id"`
	File string `json:"file"`
}

func statusOf(now migrate.Status) schemaStatus {
	out := schemaStatus{Version: now.Version, Known: now.Known, Newer: now.Newer, Holder: now.Holder, Pending: []pendingStep{}}
	for _, step := range now.Pending {
		out.Pending = append(out.Pending, pendingStep{step.ID(), step.File})
	}
	if now.Holder != "" {
		out.HeldUntil = now.HeldUntil.UTC().Format(time.RFC3339)
	}
	return out
}

func (s schemaStatus) table(w io.Writer) {
	output.Row(w, "version", strconv.FormatInt(s.Version, 10))
	output.Row(w, "known", strconv.FormatInt(s.Known, 10))
	if s.Newer {
		output.Row(w, "newer", "the schema has more than this program knows")
	}
	if s.Holder != "" {
		output.Row(w, "migrating", output.Plain(s.Holder)+", until "+s.HeldUntil)
	}
	for _, step := range s.Pending {
		output.Row(w, "missing", step.ID+" ("+step.File+")")
	}
}

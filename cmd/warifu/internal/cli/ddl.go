package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// ownTables are those that a package of the SDK keeps in its user's own database.
type ownTables struct {
	name, short, about string
	named              string // what --table is
	table              string
	dialects           []string
	ddl                func(dialect, table string) (string, error)
}

func newInbox(sys *system.System) *cobra.Command {
	return newTables(sys, &ownTables{
		name: "inbox", short: "The table of the SDK's inbox, for databases of your own",
		about: `The inbox of the Go SDK notes events in the transaction that makes their effect,
in a table of your own database. It needs no server.`,
		named: "name of the table, with its schema or without", table: inbox.DefaultTable, dialects: inbox.Dialects, ddl: inbox.DDL,
	})
}

func newOutbox(sys *system.System) *cobra.Command {
	return newTables(sys, &ownTables{
		name: "outbox", short: "The tables of the SDK's outbox, for databases of your own",
		about: `The outbox of the Go SDK writes events in the transaction that makes a change, in
tables of your own database, and publishes them afterwards. It needs no server.`,
		named: "name of the table, with its schema or without, and prefix of the others", table: outbox.DefaultTable, dialects: outbox.Dialects, ddl: outbox.DDL,
	})
}

func newTables(sys *system.System, t *ownTables) *cobra.Command {
	cmd := &cobra.Command{Use: t.name, Short: t.short, Long: t.about, GroupID: cmdline.GroupTools, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand}
	cmd.AddCommand(newDDL(sys, t))
	return cmd
}

func newDDL(sys *system.System, t *ownTables) *cobra.Command {
	var dialect, table string
	cmd := &cobra.Command{
		Use: "ddl", Short: "Write the statements that create the tables", Args: cobra.NoArgs,
		Long: `Writes the statements that create the tables, and connects to nothing. Put them
into your own migrations. They may be run again; the first line says which version
of the tables they make.`,
		Example: fmt.Sprintf("  warifu %[1]s ddl --dialect postgres | psql\n  warifu %[1]s ddl --dialect sqlite --table events | sqlite3 shop.db", t.name),
	}
	known := strings.Join(t.dialects, ", ")
	cmd.Flags().StringVar(&dialect, "dialect", "", known)
	cmd.Flags().StringVar(&table, "table", t.table, t.named)
	_ = cmd.RegisterFlagCompletionFunc("dialect", cobra.FixedCompletions(t.dialects, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) error {
		if !slices.Contains(t.dialects, dialect) {
			return exit.Usagef("--dialect %q: it is one of %s", dialect, known)
		}
		text, err := t.ddl(dialect, table)
		if err != nil {
			return exit.With(exit.Usage, err)
		}
		if _, err := fmt.Fprint(sys.Stdout, text); err != nil {
			return fmt.Errorf("print: %w", err)
		}
		return nil
	}
	return cmd
}

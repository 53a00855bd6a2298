package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/outboxcmd"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// sdkSchema describes the tables that the SDK's inbox or outbox needs in the user's database.
type sdkSchema struct {
	name, short, long string
	tableHelp         string
	table             string
	dialects          []string
	ddl               func(dialect, table string) (string, error)
}

func newInbox(sys *system.System) *cobra.Command {
	return newSchemaCommand(sys, &sdkSchema{
		name: "inbox", short: "Print the SQL schema of the SDK's transactional inbox",
		long: `The SDK's inbox records an event in the same database transaction as its effect.
It uses a table in your own database and needs no Warifu server.`,
		tableHelp: "table name, optionally with a schema", table: inbox.DefaultTable, dialects: inbox.Dialects, ddl: inbox.DDL,
	})
}

func newOutbox(sys *system.System) *cobra.Command {
	cmd := newSchemaCommand(sys, &sdkSchema{
		name: "outbox", short: "Print the schema of the SDK's outbox, and manage its parked events",
		long: `The SDK's outbox writes events in the same database transaction as the change that
causes them, and publishes them afterwards. It uses tables in your own database
and needs no Warifu server.`,
		tableHelp: "table name, optionally with a schema; also the prefix of the other tables", table: outbox.DefaultTable, dialects: outbox.Dialects, ddl: outbox.DDL,
	})
	cmd.AddCommand(outboxcmd.Commands(sys)...)
	return cmd
}

func newSchemaCommand(sys *system.System, schema *sdkSchema) *cobra.Command {
	cmd := &cobra.Command{Use: schema.name, Short: schema.short, Long: schema.long, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand}
	cmd.Example = fmt.Sprintf("  warifu %s ddl --dialect postgres | psql", schema.name)
	cmd.AddCommand(newDDL(sys, schema))
	return cmd
}

func newDDL(sys *system.System, schema *sdkSchema) *cobra.Command {
	var dialect, table string
	cmd := &cobra.Command{
		Use: "ddl", Short: "Print the statements that create the tables", Args: cobra.NoArgs,
		Long: `Prints the statements that create the tables, without connecting to a database.
Add them to your own migrations. They are safe to run more than once. The first
line gives the version of the table format.`,
		Example: fmt.Sprintf("  warifu %[1]s ddl --dialect postgres | psql\n  warifu %[1]s ddl --dialect sqlite --table events | sqlite3 shop.db", schema.name),
	}
	known := strings.Join(schema.dialects, ", ")
	cmd.Flags().StringVar(&dialect, "dialect", "", "SQL dialect: "+known)
	cmd.Flags().StringVar(&table, "table", schema.table, schema.tableHelp)
	_ = cmd.RegisterFlagCompletionFunc("dialect", cobra.FixedCompletions(schema.dialects, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) error {
		if !slices.Contains(schema.dialects, dialect) {
			return exit.Usagef("--dialect must be one of %s, not %q", known, dialect)
		}
		text, err := schema.ddl(dialect, table)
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

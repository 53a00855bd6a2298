package inbox

import (
	"embed"
	"path"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

//go:embed sql
var files embed.FS

// DefaultTable is the default name of the inbox table.
const DefaultTable = "warifu_inbox"

// Dialects lists the dialects that [DDL] accepts: "postgres", "cockroach" and "sqlite".
var Dialects = tables.Dialects

var table = tables.Set{
	Name: "inbox", Files: files, Default: DefaultTable, Version: 1, Suffix: expirySuffix,
	Schema: func(dialect string) []string { return schema[dialect] }, Rename: tableRenamer,
}

const expirySuffix = "_expiry"

// schema has the steps of the table, in their order.
var schema = map[string][]string{
	"postgres":  {"sql/postgres/migrations/001_table.sql", "sql/postgres/migrations/002_expiry.postgres.sql"},
	"cockroach": {"sql/postgres/migrations/001_table.sql", "sql/postgres/migrations/002_expiry.cockroach.sql"},
	"sqlite":    {"sql/sqlite/001_table.sql", "sql/sqlite/002_expiry.sql"},
}

// rename: an index is in the schema of its table and named without it.
func tableRenamer(tableName string) *strings.Replacer {
	_, base := tables.Split(tableName)
	return strings.NewReplacer(DefaultTable+expirySuffix, base+expirySuffix, DefaultTable, tableName)
}

// DDL returns the statements that create the inbox table in one of the [Dialects]. The
// statements are safe to run again. An empty tableName selects [DefaultTable].
func DDL(dialect, tableName string) (string, error) {
	return table.DDL(dialect, tableName) //nolint:wrapcheck // it says "inbox"
}

// statements are those of one dialect, for one table.
type statements struct {
	insert, get, complete string
	sweep, clock          string
	sweepScan, lock       string // "" on SQLite
	poison                string // "" where a savepoint does its work
}

func newStatements(d sqltx.Dialect, tableName string) statements {
	dir := "sql/postgres/queries"
	if d == sqltx.DialectSQLite {
		dir = "sql/sqlite"
	}
	names := tableRenamer(tableName)
	text := func(name string) string { return names.Replace(table.ReadStatement(path.Join(dir, name+".sql"))) }
	s := statements{
		insert: text("insert"), get: text("get"), complete: text("complete"),
		sweep: text("sweep"), clock: text("clock"),
	}
	if d == sqltx.DialectPostgres {
		s.poison, s.sweepScan, s.lock = text("poison"), text("sweep_scan"), text("lock.postgres")
	}
	return s
}

// The savepoints of one Apply. Those of an Apply inside a handler hide them until
// it is over.
const (
	savepointEvent  = "warifu_inbox_event"  // before the record
	savepointEffect = "warifu_inbox_effect" // between the record and the effect
)

var (
	savepointSet     = table.ReadStatement("sql/savepoint/set.sql")
	savepointUndo    = table.ReadStatement("sql/savepoint/undo.sql")
	savepointRelease = table.ReadStatement("sql/savepoint/release.sql")
)

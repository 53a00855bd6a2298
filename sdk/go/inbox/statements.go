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

// schema lists each dialect's DDL files in execution order.
var schema = map[string][]string{
	"postgres":  {"sql/postgres/migrations/001_table.postgres.sql", "sql/postgres/migrations/002_expiry.postgres.sql"},
	"cockroach": {"sql/postgres/migrations/001_table.cockroach.sql"},
	"sqlite":    {"sql/sqlite/001_table.sql", "sql/sqlite/002_expiry.sql"},
}

// tableRenamer substitutes tableName for DefaultTable. The index name gets no schema prefix,
// because an index is always in its table's schema.
func tableRenamer(tableName string) *strings.Replacer {
	_, base := tables.Split(tableName)
	return strings.NewReplacer(DefaultTable+expirySuffix, base+expirySuffix, DefaultTable, tableName)
}

// DDL returns the statements that create the inbox table in one of the [Dialects]. The
// statements are safe to run again. An empty tableName selects [DefaultTable].
func DDL(dialect, tableName string) (string, error) {
	return table.DDL(dialect, tableName)
}

// statements holds the SQL for one dialect and table name.
type statements struct {
	insert, get string
	// complete is for one record. The planner would plan completeMany again on each call with a single row.
	complete, completeMany    string
	forbidCommit, allowCommit string // "" on SQLite
	sweep, clock              string
	sweepScan, lock           string // "" on SQLite
	poison                    string // fails on purpose, so that the transaction cannot commit; "" on SQLite
}

func newStatements(d sqltx.Dialect, tableName string) *statements {
	dir := "sql/postgres/queries"
	if d == sqltx.DialectSQLite {
		dir = "sql/sqlite"
	}
	names := tableRenamer(tableName)
	text := func(name string) string { return names.Replace(table.ReadStatement(path.Join(dir, name+".sql"))) }
	s := &statements{
		insert: text("insert"), get: text("get"), complete: text("complete"), completeMany: text("complete_many"),
		sweep: text("sweep"), clock: text("clock"),
	}
	if d == sqltx.DialectPostgres {
		s.poison, s.sweepScan, s.lock = text("poison"), text("sweep_scan"), text("lock.postgres")
		s.forbidCommit, s.allowCommit = text("forbid_commit.postgres"), text("allow_commit.postgres")
	}
	return s
}

// The savepoints of one Apply. A nested Apply reuses the names, which shadows the outer savepoints
// until it returns.
const (
	savepointEvent  = "warifu_inbox_event"  // set before the record is inserted
	savepointEffect = "warifu_inbox_effect" // set after the insert, before the handler runs
)

var (
	savepointSet     = table.ReadStatement("sql/savepoint/set.sql")
	savepointUndo    = table.ReadStatement("sql/savepoint/undo.sql")
	savepointRelease = table.ReadStatement("sql/savepoint/release.sql")
)

package outbox

import (
	"embed"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

//go:embed schema/*.sql queries/*.sql
var files embed.FS

// DefaultTable is the default name of the outbox table.
const DefaultTable = "warifu_outbox"

// The SQL files write the current time as outbox_now(). It is replaced with the dialect's
// expression for Unix microseconds.
const (
	nowInFiles  = "outbox_now()"
	nowPostgres = "(extract(epoch FROM now()) * 1000000)::INT8"
	nowSQLite   = "(CAST(unixepoch('subsec') * 1000 AS INTEGER) * 1000)"
)

// Dialects lists the dialects that [DDL] accepts: "postgres", "cockroach" and "sqlite".
var Dialects = tables.Dialects

// table describes the outbox's schema. Rename passes nowPostgres even for SQLite. That is harmless,
// because the schema files contain no outbox_now() to replace, and no parameters to translate.
var table = tables.Set{
	Name: "outbox", Files: files, Default: DefaultTable, Version: 1, Suffix: indexSuffixes[0], Schema: schema,
	Rename: func(tableName string) *strings.Replacer { return tableRenamer(tableName, nowPostgres) },
}

// The "_heads" index finds the first unpublished event of each ordering key. It is optional,
// because an existing table of version 1 may lack it.
const (
	headsSuffix = "_heads"
	headsFile   = "schema/3_order_heads.postgres.sql"
)

// indexSuffixes are appended to the table's name to name its indexes. The length limit for table
// names leaves room for "_waiting", so no index or auxiliary table may have a longer suffix.
var indexSuffixes = []string{"_waiting", "_parked", "_order", "_done", "_idle", headsSuffix}

// tableRenamer returns a replacer that puts the given table name in place of DefaultTable, and the
// given SQL expression in place of outbox_now(). Index names get no schema prefix, because an index
// is always in its table's schema.
func tableRenamer(tableName, now string) *strings.Replacer {
	_, base := tables.Split(tableName)
	names := []string{nowInFiles, now}
	for _, index := range indexSuffixes {
		names = append(names, DefaultTable+index, base+index)
	}
	return strings.NewReplacer(append(names, DefaultTable, tableName)...)
}

// schema returns a dialect's DDL files in execution order. SQLite uses the .postgres.sql files.
// CockroachDB has no index files, because its tables declare their indexes.
func schema(dialect string) []string {
	names, err := fs.Glob(files, "schema/*.sql")
	if err != nil {
		panic(err) // the pattern is a constant
	}
	return slices.DeleteFunc(names, func(name string) bool {
		dialectSpecific, cockroach := strings.Count(name, ".") > 1, strings.HasSuffix(name, ".cockroach.sql")
		return dialectSpecific && cockroach != (dialect == "cockroach")
	})
}

// DDL returns the statements that create the outbox tables in one of the [Dialects]. The
// statements are safe to run again. tableName names the events table, and is the prefix of
// the other tables and the indexes. An empty tableName selects [DefaultTable].
func DDL(dialect, tableName string) (string, error) {
	return table.DDL(dialect, tableName)
}

// statements holds the SQL for one dialect and table name.
type statements struct {
	insert, keyNext                         string
	lease, leaseSweep, batch, mark, release string
	backlog, parked, requeue, skip          string
	sweep, sweepKeys                        string
	batchScan, readyKeys, batchKeys         string
	settings, createSlots, oldest, blocker  string
	indexName, hasIndex, createIndex        string
	sweepScan, sweepKeysScan, lock, size    string // "" on SQLite
}

// queryLoader adapts the embedded SQL files to a dialect and table name.
type queryLoader struct {
	dialect sqltx.Dialect
	table   string
	replace *strings.Replacer
}

func newQueryLoader(d sqltx.Dialect, tableName, now string) queryLoader {
	return queryLoader{dialect: d, table: tableName, replace: tableRenamer(tableName, now)}
}

func (l queryLoader) statements() statements {
	all := statements{
		insert: l.query("insert"),
		lease:  l.query("lease"), leaseSweep: l.query("lease_sweep"), batch: l.query("batch"), mark: l.query("mark"), release: l.query("release"),
		backlog: l.query("backlog"), parked: l.query("parked"), requeue: l.query("requeue"), skip: l.query("skip"),
		sweep: l.query("sweep"), sweepKeys: l.query("sweep_keys"),
		batchScan: l.query("batch_scan"), readyKeys: l.query("ready_keys"), batchKeys: l.query("batch_keys"),
		settings: l.query("settings"), createSlots: l.render(table.Read("schema/9_slots.sql")), oldest: l.query("oldest"), blocker: l.query("blocker"),
		indexName: l.table + headsSuffix, hasIndex: l.query("has_index"), createIndex: l.render(table.ReadStatement(headsFile)),
	}
	if l.dialect == sqltx.DialectSQLite {
		all.keyNext = l.query("key_next")
	} else {
		all.sweepScan, all.sweepKeysScan = l.query("sweep_scan"), l.query("sweep_keys_scan")
		all.lock, all.size = l.query("lock.postgres"), l.query("size.postgres")
		all.createIndex = strings.Replace(all.createIndex, "INDEX", "INDEX CONCURRENTLY", 1)
	}
	return all
}

// query loads a statement. On SQLite it prefers the .sqlite.sql variant, if there is one.
func (l queryLoader) query(name string) string {
	if file := "queries/" + name + ".sqlite.sql"; l.dialect == sqltx.DialectSQLite {
		if _, err := fs.Stat(files, file); err == nil {
			return l.render(table.Read(file))
		}
	}
	return l.render(table.Read("queries/" + name + ".sql"))
}

// These patterns translate PostgreSQL syntax for SQLite, which writes $1 as ?1 and has neither ::
// casts nor arrays.
var (
	parameter = regexp.MustCompile(`\$(\d)`)
	cast      = regexp.MustCompile(`::[A-Z0-9]+`)
	notInList = regexp.MustCompile(`<> ALL \((\$\d)::TEXT\[\]\)`)
)

// render adapts the text of a SQL file. It expands the macro outbox_ready(alias) to the condition in
// queries/ready.sql.
func (l queryLoader) render(file string) string {
	ready := "(" + strings.TrimPrefix(table.ReadStatement("queries/ready.sql"), "SELECT ") + ")"
	file = strings.NewReplacer("outbox_ready(o)", ready, "outbox_ready(h)", strings.ReplaceAll(ready, "o.", "h.")).Replace(file)
	text := l.replace.Replace(file)
	if l.dialect == sqltx.DialectSQLite {
		text = notInList.ReplaceAllString(text, "NOT IN (SELECT value FROM json_each($1))")
		text = cast.ReplaceAllString(parameter.ReplaceAllString(text, "?$1"), "")
	}
	return strings.TrimSpace(text)
}

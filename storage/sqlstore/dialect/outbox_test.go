package dialect

import (
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// outboxSQL is the directory of the SQL that the SDK's outbox runs in its users' databases.
const outboxSQL = "../../../sdk/go/outbox/"

// The outbox's files use the macro outboxNow, which expands to outboxClock.
const (
	outboxNow   = "outbox_now()"
	outboxClock = "(extract(epoch FROM now()) * 1000000)::INT8"
)

// outboxExceptions lists, by file and rule, the allowed violations and their reasons. The rules keep
// SQL portable between PostgreSQL and CockroachDB.
var outboxExceptions = map[string]string{
	"queries/lease.sql no-locking":           "a relay skips a slot that another is acquiring; the WHERE condition still decides",
	"queries/sweep_keys.sql no-locking":      "skips keys that a writer holds, to avoid deadlocks with business transactions",
	"queries/sweep_keys_scan.sql no-locking": "skips keys that a writer holds; the delete checks again",
	"queries/mark.sql no-locking":            "the lease must not change hands while its events are marked",
	"queries/mark.sql functions":             "jsonb_to_recordset: one parameter for marks of several columns, on both databases",
	"queries/mark.sql types":                 "JSONB: as above, never stored",
	"queries/has_index.sql functions":        "to_regclass: both databases have it, and the relay works if the query fails",
	"queries/release.sql write-by-key":       "a table of 65 rows, found by the token",
}

// Files for SQLite alone are not checked.
func TestOutboxSQLPassesThePortabilityRules(t *testing.T) {
	t.Parallel()
	used := map[string]bool{}
	files := outboxFiles(t)
	for _, f := range lint(mustLoad(t, files)) {
		exception := f.file + " " + f.rule
		if outboxExceptions[exception] == "" && !isPostgresIndexFile(f) {
			t.Error(f)
		}
		used[exception] = true
	}
	for exception := range outboxExceptions {
		if !used[exception] {
			t.Errorf("the exception %q is no longer needed", exception)
		}
	}
	if len(files) < 22 {
		t.Errorf("%d files in %s: they moved, or not all are checked", len(files), outboxSQL)
	}
}

// outboxFiles returns the outbox's queries, and its schema files as migrations.
func outboxFiles(t *testing.T) fstest.MapFS {
	t.Helper()
	all := fstest.MapFS{}
	// outbox_ready stands for queries/ready.sql, which is checked as its own file.
	macros := strings.NewReplacer(outboxNow, outboxClock, "outbox_ready(o)", "true", "outbox_ready(h)", "true")
	for dir, as := range map[string]string{"schema/": "migrations/", "queries/": "queries/"} {
		found, err := fs.Glob(os.DirFS(outboxSQL+dir), "*.sql")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range found {
			if strings.HasSuffix(name, ".sqlite.sql") {
				continue
			}
			text, err := os.ReadFile(outboxSQL + dir + name)
			if err != nil {
				t.Fatal(err)
			}
			all[as+name] = &fstest.MapFile{Data: []byte(macros.Replace(string(text)))}
		}
	}
	return all
}

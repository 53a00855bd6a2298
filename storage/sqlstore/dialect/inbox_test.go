package dialect

import (
	"os"
	"strings"
	"testing"
)

// inboxSQL is the directory of the SQL that the SDK's inbox runs in its users' databases.
const inboxSQL = "../../../sdk/go/inbox/sql/"

// The lint rules keep SQL portable between PostgreSQL and CockroachDB. They forbid savepoints, so those
// files only have to parse: the inbox uses them on SQLite, and where a user opts in.
func TestInboxSQLPassesThePortabilityRules(t *testing.T) {
	t.Parallel()
	files := mustLoad(t, os.DirFS(inboxSQL+"postgres"))
	for _, f := range mustLoad(t, os.DirFS(inboxSQL+"../../internal/attempts")) {
		if !strings.HasSuffix(f.path, ".sqlite.sql") {
			for i := range f.statements {
				f.statements[i].schema = schemaOf(files)
			}
			f.base = "attempts/" + f.base // a file of the same name in the inbox's directory is not its twin
			files = append(files, f)
		}
	}
	for _, f := range lint(files) {
		if !isPostgresIndexFile(f) {
			t.Error(f)
		}
	}
	if len(files) < 8 {
		t.Errorf("%d files in %spostgres: they moved, or not all are checked", len(files), inboxSQL)
	}
	savepoints := mustLoad(t, os.DirFS(inboxSQL+"savepoint"))
	for _, f := range savepoints {
		if f.parseError != nil || len(f.statements) != 1 {
			t.Errorf("%s: %v, %d statements; want one that parses", f.path, f.parseError, len(f.statements))
		}
	}
	if len(savepoints) != 3 {
		t.Errorf("%d files in %ssavepoint, want 3", len(savepoints), inboxSQL)
	}
}

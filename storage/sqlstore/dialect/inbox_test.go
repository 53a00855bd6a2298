package dialect

import (
	"os"
	"strings"
	"testing"
)

// inboxSQL is the SQL that the SDK's inbox runs in databases of its users.
const inboxSQL = "../../../sdk/go/inbox/sql/"

// TestInboxSQL applies the rules to it, but for the savepoints, which the rules
// refuse: they are set on SQLite, and where a user asks for them.
func TestInboxSQL(t *testing.T) {
	t.Parallel()
	files := mustLoad(t, os.DirFS(inboxSQL+"postgres"))
	for _, f := range mustLoad(t, os.DirFS(inboxSQL+"../../internal/attempts")) {
		if !strings.HasSuffix(f.path, ".sqlite.sql") {
			for i := range f.statements {
				f.statements[i].schema = schemaOf(files)
			}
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
			t.Errorf("%s: %v, %d statements", f.path, f.parseError, len(f.statements))
		}
	}
	if len(savepoints) != 3 {
		t.Errorf("%d files in %ssavepoint", len(savepoints), inboxSQL)
	}
}

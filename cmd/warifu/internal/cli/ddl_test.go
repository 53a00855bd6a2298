package cli

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
)

func TestDDLCommandsValidateDialectAndTableAndPrintSQL(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args           string
		code           int
		stdout, stderr string
	}{
		{"inbox", exit.Usage, "", "requires a subcommand"},
		{"inbox ddl", exit.Usage, "", "postgres, cockroach, sqlite"},
		{"inbox ddl --dialect oracle", exit.Usage, "", "postgres, cockroach, sqlite"},
		{"inbox ddl --dialect postgres --table a;b", exit.Usage, "", "must be 1-56"},
		{"inbox ddl --dialect sqlite --table app.seen", exit.Usage, "", "schema prefix"},
		{"inbox ddl --dialect postgres now", exit.Usage, "", "unknown command"},
		{"inbox ddl --dialect postgres --table app.seen", exit.OK, "CREATE TABLE IF NOT EXISTS app.seen (", ""},
		{"inbox ddl --dialect cockroach", exit.OK, "INDEX warifu_inbox_expiry (expires_at) USING HASH", ""},
		{"inbox ddl --dialect sqlite", exit.OK, "key_hash     BLOB", ""},
		{"outbox ddl --dialect oracle", exit.Usage, "", "postgres, cockroach, sqlite"},
		{"outbox ddl --dialect sqlite --table a;b", exit.Usage, "", ""},
		{"outbox ddl --dialect cockroach --table events", exit.OK, "events", ""},
	} {
		t.Run(c.args, func(t *testing.T) {
			t.Parallel()
			runInProcess(strings.Fields(c.args)...).Want(t, c.code, c.stdout, c.stderr)
		})
	}
}

func TestDDLCommandsPrintExactlyWhatTheSDKGenerates(t *testing.T) {
	t.Parallel()
	for name, ddl := range map[string]func(dialect, table string) (string, error){"inbox": inbox.DDL, "outbox": outbox.DDL} {
		for _, dialect := range []string{"postgres", "cockroach", "sqlite"} {
			want, err := ddl(dialect, "")
			if err != nil {
				t.Fatal(err)
			}
			if got := runInProcess(name, "ddl", "--dialect", dialect); got.Code != exit.OK || got.Stdout != want {
				t.Errorf("%s, %s: result = %+v, want success and %q", name, dialect, got, want)
			}
		}
	}
}

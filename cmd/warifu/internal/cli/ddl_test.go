package main

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
)

func TestDDL(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args         string
		code         int
		stdout, says string
	}{
		{"inbox", exitUsage, "", "needs a command"},
		{"inbox ddl", exitUsage, "", "postgres, cockroach, sqlite"},
		{"inbox ddl --dialect oracle", exitUsage, "", "postgres, cockroach, sqlite"},
		{"inbox ddl --dialect postgres --table a;b", exitUsage, "", "a name is 1-56"},
		{"inbox ddl --dialect sqlite --table app.seen", exitUsage, "", "has no schema"},
		{"inbox ddl --dialect postgres now", exitUsage, "", "unknown command"},
		{"inbox ddl --dialect postgres --table app.seen", exitOK, "CREATE TABLE IF NOT EXISTS app.seen (", ""},
		{"inbox ddl --dialect cockroach", exitOK, "USING HASH;", ""},
		{"inbox ddl --dialect sqlite", exitOK, "key_hash     BLOB", ""},
		{"outbox ddl --dialect oracle", exitUsage, "", "postgres, cockroach, sqlite"},
		{"outbox ddl --dialect sqlite --table a;b", exitUsage, "", ""},
		{"outbox ddl --dialect cockroach --table events", exitOK, "events", ""},
	} {
		t.Run(c.args, func(t *testing.T) {
			t.Parallel()
			inProcess(strings.Fields(c.args)...).want(t, c.code, c.stdout, c.says)
		})
	}
}

// TestDDLIsThePackages: what is printed is what the package has, to the byte.
func TestDDLIsThePackages(t *testing.T) {
	t.Parallel()
	for name, ddl := range map[string]func(dialect, table string) (string, error){"inbox": inbox.DDL, "outbox": outbox.DDL} {
		for _, dialect := range []string{"postgres", "cockroach", "sqlite"} {
			want, err := ddl(dialect, "")
			if err != nil {
				t.Fatal(err)
			}
			if ran := inProcess(name, "ddl", "--dialect", dialect); ran.code != exitOK || ran.stdout != want {
				t.Errorf("%s, %s: %+v", name, dialect, ran)
			}
		}
	}
}

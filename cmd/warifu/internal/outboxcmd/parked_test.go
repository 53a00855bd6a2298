package outboxcmd

import (
	"database/sql"
	"os"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { os.Exit(testdb.Run(m)) }

func run(t *testing.T, args ...string) (code int, printed string) {
	t.Helper()
	var out strings.Builder
	root := &cobra.Command{SilenceUsage: true, SilenceErrors: true}
	root.AddCommand(Commands(&system.System{Stdout: &out, Stderr: &out})...)
	root.SetArgs(args)
	code = exit.Report(&out, "outbox", root.ExecuteContext(t.Context()))
	return code, out.String()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestParkedEventCommandsWorkOnSQLite(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "my #1 shop.db")
	checkListRetryAndDiscard(t, "sqlite", path+"?_pragma=journal_mode(WAL)", "sqlite:"+path)
}

func TestParkedEventCommandsWorkOnPostgres(t *testing.T) {
	t.Parallel()
	url := testdb.Schema(t)
	checkListRetryAndDiscard(t, "pgx", url, url)
}

// checkListRetryAndDiscard runs the commands on parked events, which an outbox relay no longer retries
// until an operator acts. The steps share one table.
func checkListRetryAndDiscard(t *testing.T, driver, dsn, url string) {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	check(t, err)
	t.Cleanup(func() { check(t, db.Close()) })
	dialect, _, _ := strings.Cut(url, ":")
	ddl, err := outbox.DDL(dialect, "")
	check(t, err)
	// Park 510 events (state 2), e100 to e609, with 100 for each topic t1-t5 and 10 for t6.
	_, err = db.ExecContext(t.Context(), ddl+`INSERT INTO warifu_outbox
		WITH RECURSIVE numbers (n) AS (SELECT 100 UNION ALL SELECT n + 1 FROM numbers WHERE n < 609)
		SELECT 'e' || n, 'k', n, 0, 't' || (n / 100), '', '', '{}', 0, 2, 20, 0, 0, 'denied' FROM numbers`)
	check(t, err)
	file := filepath.Join(t.TempDir(), "url")
	check(t, os.WriteFile(file, []byte(url+"\n"), 0o600))
	for _, step := range []struct {
		args   string
		code   int
		prints string
	}{
		{"list", exit.OK, "--after e199"}, // a page has 100 events
		{"list --topic t6", exit.OK, "e609"},
		{"list --after e608 --output json", exit.OK, `"error": "denied"`},
		{"list --limit 0", exit.Usage, "--limit"},
		{"list --table other", exit.Failed, "--table"},
		{"retry", exit.Usage, "--all"},
		{"discard e100 --all --yes", exit.Usage, "--all"},
		{"discard --all --topic= --yes", exit.Usage, "--topic"},
		{"discard --all", exit.Declined, "510"},
		{"retry absent e100 e100", exit.NotFound, "retried 1 of 2"},
		{"discard e100 --yes", exit.NotFound, "discarded 0 of 1"}, // e100 is no longer parked
		{"discard --topic t6 --yes", exit.OK, "discarded 10 of 10"},
		{"retry --all", exit.OK, "retried 499 of 499"}, // 510 − 1 retried − 10 discarded
		{"list --output json", exit.OK, "[]"},
	} {
		if code, out := run(t, append(strings.Fields(step.args), "--database-file", file)...); code != step.code || !strings.Contains(out, step.prints) {
			t.Errorf("%s: exit code %d, want %d and %q\n%s", step.args, code, step.code, step.prints, out)
		}
	}
	var waiting int
	check(t, db.QueryRowContext(t.Context(), "SELECT count(*) FROM warifu_outbox WHERE state = 0").Scan(&waiting))
	if waiting != 500 {
		t.Errorf("%d events are waiting to be published, want the 500 that were retried", waiting)
	}
}

func TestInvalidDatabaseURLIsAUsageErrorWithoutThePassword(t *testing.T) {
	t.Parallel()
	for _, url := range []string{"", "mysql://u:secret@/shop", "postgres://u:secret@[/shop", "sqlite:" + t.TempDir() + "/absent.db"} {
		if code, out := run(t, "list", "--database", url); code != exit.Usage || strings.Contains(out, "secret") {
			t.Errorf("%s: exit code %d, want a usage error without the password\n%s", url, code, out)
		}
	}
}

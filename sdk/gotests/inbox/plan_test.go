package inbox_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/sdk/go/inbox"
)

// The table has 30,000 records. Both custom and generic plans are checked.
func TestNoStatementScansTheWholeTable(t *testing.T) {
	t.Parallel()
	s := newStockDB(t, "pgx")
	conn, err := pgx.Connect(t.Context(), s.URL)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(t.Context()) })
	exec := func(statement string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), statement, pgx.QueryExecModeSimpleProtocol); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
	exec(`INSERT INTO warifu_inbox (key_hash, tenant, consumer, event_id, digests, outcome, omitted, content_type, metadata, recorded_at, expires_at)
SELECT sha256(n::TEXT::BYTEA), '', 'c', n::TEXT, '{}', 1, 0, '', '', now(), now() - n * INTERVAL '1 second' FROM generate_series(1, 30000) AS n`)
	exec("ANALYZE warifu_inbox")
	const key, keys = `'\x00'`, "'{a,b}'"
	for name, args := range map[string]string{
		"insert": keys + ", '', 1, now(), true, '{c}', '{e}', '{d}'", "get": keys, "complete": key + ", 1, 0, '', '', NULL, 0",
		"complete_many": keys + ", '{a,b}', 1, '{1,1}', '{0,0}', '{a,b}', '{a,b}'",
		"sweep_scan":    "3600000000, 500", "sweep": "3600000000, " + keys, "lock.postgres": keys,
	} {
		exec("DEALLOCATE ALL")
		exec("PREPARE it AS " + inbox.Statement(name))
		for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
			exec("SET plan_cache_mode = " + mode)
			rows, err := conn.Query(t.Context(), "EXPLAIN EXECUTE it("+args+")", pgx.QueryExecModeSimpleProtocol)
			if err != nil {
				t.Fatal(err)
			}
			lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
			if err != nil {
				t.Fatal(err)
			}
			if plan := strings.Join(lines, "\n"); strings.Contains(plan, "Seq Scan on warifu_inbox") {
				t.Errorf("%s with %s uses a sequential scan:\n%s", name, mode, plan)
			}
		}
	}
}

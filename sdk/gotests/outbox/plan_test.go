package outbox_test

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The tables have 30,000 events and keys (100,000 in a soak run). Both custom and
// generic plans are checked.
func TestNoPostgreSQLStatementScansAWholeTable(t *testing.T) {
	t.Parallel()
	url := testdb.Schema(t)
	conn, err := pgx.Connect(t.Context(), url)
	mustSucceed(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	ddl, err := outbox.DDL("postgres", "")
	mustSucceed(t, err)
	exec := func(statement string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
	exec(ddl)
	many := "30000"
	if soak() {
		many = "100000"
	}
	exec(strings.ReplaceAll(fillOutbox, "100000)", many+")"))
	exec("ANALYZE")
	box, err := outbox.New(outbox.Config{})
	mustSucceed(t, err)
	for name, args := range map[string]string{
		"lease":         "'token', 60000000, 8, 0",
		"leaseSweep":    "60000000",
		"batch":         "7, 1, '{}', 13",
		"batchScan":     "7, 1, '{}', 13, '{}'",
		"readyKeys":     "7, 1, '{}', 13, ''",
		"batchKeys":     "7, 1, '{}', 13, '{1,2}'",
		"oldest":        "",
		"mark":          `'token', '[{"id":"1","state":1,"delay":0,"error":""}]'`,
		"release":       "'token'",
		"parked":        "'', 500",
		"requeue":       "'1'",
		"skip":          "'1'",
		"sweep":         "86400000000, '{1,2}'",
		"sweepScan":     "86400000000, 500",
		"lock":          "'{1,2}'",
		"sweepKeys":     "86400000000, '{1,2}'",
		"sweepKeysScan": "86400000000, 500",
		"insert":        `'new', 'k', 7, '', '\x00', '', '{}', NULL`,
		"backlog":       "",
	} {
		exec("DEALLOCATE ALL")
		exec("PREPARE it AS " + outbox.Statement(box, sqltx.Postgres(conn), name))
		for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
			exec("SET plan_cache_mode = " + mode)
			q := "EXPLAIN EXECUTE it"
			if args != "" {
				q += "(" + args + ")"
			}
			rows, err := conn.Query(t.Context(), q, pgx.QueryExecModeSimpleProtocol)
			mustSucceed(t, err)
			lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
			mustSucceed(t, err)
			plan := strings.Join(lines, "\n")
			if seqScan.MatchString(plan) {
				t.Errorf("%s with %s uses a sequential scan:\n%s", name, mode, plan)
			}
		}
	}
}

func TestSQLiteStatementsUseTheirIndexes(t *testing.T) {
	t.Parallel()
	w := openSQLite(t)
	scan := regexp.MustCompile(`SCAN [ohp]\b|MATERIALIZE walk`)
	for name, want := range map[string]string{
		"lease": "box_waiting (slot=?)", "batch": "box_waiting (slot=?)", "batchScan": "box_order (order_key=? AND state<?)",
		"readyKeys": "box_heads (slot=? AND order_key>?)", "batchKeys": "box_heads (slot=? AND order_key=?)", "mark": "(id=?)", "oldest": "(id=?)",
	} {
		statement := outbox.Statement(w.box, w.pool, name)
		rows, err := w.pool.Query(t.Context(), "EXPLAIN QUERY PLAN "+statement, 1, 1, 1, 1, 1)
		mustSucceed(t, err)
		var steps []string
		for rows.Next() {
			var step string
			mustSucceed(t, rows.Scan(new(int), new(int), new(int), &step))
			steps = append(steps, step)
		}
		rows.Close()
		mustSucceed(t, rows.Err())
		if plan := strings.Join(steps, "\n"); scan.MatchString(plan) || !strings.Contains(plan, want) {
			t.Errorf("%s\nplan:\n%s\nwant no scan, and a search by %s", statement, plan, want)
		}
	}
}

var seqScan = regexp.MustCompile(`Seq Scan on warifu_outbox(_keys)? `)

const fillOutbox = `
INSERT INTO warifu_outbox (id, order_key, seq, slot, topic, body, content_type, headers, made_at, state, attempts, due_at, changed_at, error)
SELECT n::TEXT, (n % 5000)::TEXT, (extract(epoch FROM now()) * 1000000)::INT8 - n, n % 64, 't', '\x00', '', '{}', 0,
  CASE WHEN n % 20 = 0 THEN 0 WHEN n % 1000 = 1 THEN 2 ELSE 1 END, 0, 0, (extract(epoch FROM now()) * 1000000)::INT8 - n::INT8 * 1000000, ''
FROM generate_series(1, 100000) AS n;
INSERT INTO warifu_outbox_keys (order_key, seq) SELECT n::TEXT, (extract(epoch FROM now()) * 1000000)::INT8 - n::INT8 * 1000000 FROM generate_series(1, 100000) AS n`

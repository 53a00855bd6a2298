package outbox

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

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
	ddl, err := DDL("postgres", "")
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
	box, err := New(Config{})
	mustSucceed(t, err)
	for name, c := range map[string]struct{ text, args string }{
		"lease":       {box.postgres.lease, "'token', 60000000, 8, 0"},
		"lease_sweep": {box.postgres.leaseSweep, "60000000"},
		"batch":       {box.postgres.batch, "7, 1, '{}', 13"},
		"batch_scan":  {box.postgres.batchScan, "7, 1, '{}', 13, '{}'"},
		"ready_keys":  {box.postgres.readyKeys, "7, 1, '{}', 13, ''"},
		"batch_keys":  {box.postgres.batchKeys, "7, 1, '{}', 13, '{1,2}'"},
		"oldest":      {box.postgres.oldest, ""},
		"mark":        {box.postgres.mark, `'token', '[{"id":"1","state":1,"delay":0,"error":""}]'`},
		"release":     {box.postgres.release, "'token'"},
		"parked":      {box.postgres.parked, "'', 500"},
		"requeue":     {box.postgres.requeue, "'1'"},
		"skip":        {box.postgres.skip, "'1'"},
		"sweep":       {box.postgres.sweep, "86400000000, '{1,2}'"},
		"sweep_scan":  {box.postgres.sweepScan, "86400000000, 500"},
		"lock":        {box.postgres.lock, "'{1,2}'"},
		"sweep_keys":  {box.postgres.sweepKeys, "86400000000, '{1,2}'"},
		"keys_scan":   {box.postgres.sweepKeysScan, "86400000000, 500"},
		"insert":      {box.postgres.insert, `'new', 'k', 7, '', '\x00', '', '{}', NULL`},
		"backlog":     {box.postgres.backlog, ""},
	} {
		exec("DEALLOCATE ALL")
		exec("PREPARE it AS " + c.text)
		for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
			exec("SET plan_cache_mode = " + mode)
			q := "EXPLAIN EXECUTE it"
			if c.args != "" {
				q += "(" + c.args + ")"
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
	q, scan := &w.box.sqlite, regexp.MustCompile(`SCAN [ohp]\b|MATERIALIZE walk`)
	for statement, want := range map[string]string{
		q.lease: "box_waiting (slot=?)", q.batch: "box_waiting (slot=?)", q.batchScan: "box_order (order_key=? AND state<?)",
		q.readyKeys: "box_heads (slot=? AND order_key>?)", q.batchKeys: "box_heads (slot=? AND order_key=?)", q.mark: "(id=?)", q.oldest: "(id=?)",
	} {
		var steps []string
		mustSucceed(t, w.newRelay(t, &fakeBroker{}).queryRows(t.Context(), func(row sqltx.Rows) error {
			steps = append(steps, "")
			return row.Scan(new(int), new(int), new(int), &steps[len(steps)-1])
		}, "EXPLAIN QUERY PLAN "+statement, 1, 1, 1, 1, 1))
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

package mitm_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/cockroach-go/v2/crdb"
	"github.com/cockroachdb/cockroach-go/v2/crdb/crdbpgxv5"
	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// emulateCockroach makes the proxy present PostgreSQL as CockroachDB.
func emulateCockroach(c *mitm.Config) {
	c.Announce = map[string]string{"crdb_version": "CockroachDB CCL v26.2.0 (x86_64-linux)"}
}

var serializable = pgx.TxOptions{IsoLevel: pgx.Serializable}

func TestEmulationAcceptsCockroachParametersAndSyntax(t *testing.T) {
	r := newFixture(t, emulateCockroach)
	conn := r.connect("results_buffer_size=524288", "default_transaction_quality_of_service=background")
	if got := conn.PgConn().ParameterStatus("crdb_version"); got != "CockroachDB CCL v26.2.0 (x86_64-linux)" {
		t.Errorf("crdb_version = %q, want the announced version", got)
	}
	if got := conn.PgConn().ParameterStatus("server_encoding"); got != "UTF8" {
		t.Errorf("server_encoding = %q, want the database's UTF8", got)
	}
	for _, sql := range []string{
		"select count(*) from " + r.table + " as of system time '-10s' where id > $1",
		"select count(*) from " + r.table + " AS OF SYSTEM TIME follower_read_timestamp() where id > $1",
	} {
		var n int
		if err := conn.QueryRow(r.ctx, sql, 0).Scan(&n); err != nil {
			t.Error(err)
		}
		if r.proxy.Count(func(tr mitm.Trip) bool { return len(tr.SQL) == 1 && tr.SQL[0] == sql }) != 1 {
			t.Error("no single trip has the client's original SQL")
		}
	}
	if _, err := conn.Exec(r.ctx, "set transaction as of system time '-10s'"); sqlState(err) != "42601" {
		t.Errorf("err = %v, want a syntax error (42601)", err) // without the clause, the statement is incomplete
	}
}

// A test in which the store mistakes PostgreSQL for CockroachDB must fail.
func TestCockroachSyntaxFailsWithoutEmulation(t *testing.T) {
	r := newFixture(t)
	url, err := r.proxy.URL(testdb.Shared(t).URL() + "&results_buffer_size=524288")
	if err != nil {
		t.Fatal(err)
	}
	if conn, err := pgx.Connect(r.ctx, url); sqlState(err) != "42704" {
		t.Errorf("connect with results_buffer_size = %v, %v, want an unknown parameter (42704)", conn, err)
	}
	if _, err := r.connect().Exec(r.ctx, "select 1 as of system time '-10s'"); sqlState(err) != "42601" {
		t.Errorf("AS OF SYSTEM TIME: err = %v, want a syntax error (42601)", err)
	}
}

// insertTx inserts a row under ExecuteTx and counts the attempts.
func (r *fixture) insertTx(conn *pgx.Conn, id int) (attempts int, err error) {
	err = crdbpgx.ExecuteTx(r.ctx, conn, serializable, func(tx pgx.Tx) error {
		attempts++
		_, err := tx.Exec(r.ctx, "insert into "+r.table+" values ($1)", id)
		return err
	})
	return attempts, err
}

// ExecuteTx ends with RELEASE SAVEPOINT and then COMMIT. CockroachDB commits at the first of these.
func TestEmulatedExecuteTxCommitsAtRelease(t *testing.T) {
	r := newFixture(t, emulateCockroach)
	conn := r.connect()
	for id := range 3 {
		if attempts, err := r.insertTx(conn, id); attempts != 1 || err != nil {
			t.Fatalf("%d attempts, %v; want 1 and no error", attempts, err)
		}
		r.wantRowCount(id, 1)
		if conn.PgConn().TxStatus() != 'I' {
			t.Errorf("transaction status = %q, want idle", conn.PgConn().TxStatus())
		}
	}
	// RELEASE has already committed, so losing the COMMIT changes nothing.
	r.injectFault("commit", mitm.Fault{Kind: mitm.DropBefore})
	if _, err := r.insertTx(conn, 7); err != nil {
		t.Error(err)
	}
	r.wantFaultInjected()
	r.wantRowCount(7, 1)
}

// Each row injects a fault into the statement that contains text. Refuse faults return their SQLSTATE
// without committing the statement, and Lose faults return it after executing the statement. Drop
// faults break the connection, and Twice faults repeat the statement. 40001 asks for a retry.
func TestEmulatedExecuteTxRetriesOrReportsAmbiguity(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text      string
		fault     mitm.Fault
		code      string // the SQLSTATE that ExecuteTx returns, "" for success, or "dropped"
		ambiguous bool   // the error is an AmbiguousCommitError
		attempts  int    // runs of the transaction's body
		rows      int    // committed copies of the inserted row
	}{
		{"insert", mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, "", false, 2, 1},
		{"insert", mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}, "", false, 2, 1},
		{"insert", mitm.Fault{Kind: mitm.Lose, Code: "40001"}, "", false, 2, 1},
		{"insert", mitm.Fault{Kind: mitm.Lose, Code: "40003"}, "40003", false, 1, 0},
		{"RELEASE", mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, "", false, 2, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}, "", false, 2, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.Lose, Code: "40001"}, "", false, 2, 2}, // committed despite the error, then retried
		{"RELEASE", mitm.Fault{Kind: mitm.Refuse, Code: "40003"}, "40003", true, 1, 0},
		{"RELEASE", mitm.Fault{Kind: mitm.Lose, Code: "40003"}, "40003", true, 1, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.LoseAtSync, Code: "40003"}, "40003", true, 1, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.Lose, Code: "57P01"}, "57P01", true, 1, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.Refuse, Code: "57014"}, "57014", true, 1, 0},
		{"RELEASE", mitm.Fault{Kind: mitm.DropBefore}, "dropped", true, 1, 0},
		{"RELEASE", mitm.Fault{Kind: mitm.DropAfter}, "dropped", true, 1, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.DropMidRow}, "dropped", true, 1, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.Twice}, "", false, 1, 1},
		{"RELEASE", mitm.Fault{Kind: mitm.TwiceLate}, "", false, 1, 1},
	} {
		t.Run(c.text+"/"+c.fault.String(), func(t *testing.T) {
			r := newFixture(t, emulateCockroach)
			conn := r.connect()
			r.injectFault(c.text, c.fault)
			attempts, err := r.insertTx(conn, 7)
			r.wantFaultInjected()
			if sqlState(err) != c.code || attempts != c.attempts {
				t.Errorf("%d attempts, %v; want %d, %q", attempts, err, c.attempts, c.code)
			}
			if _, ambiguous := errors.AsType[*crdb.AmbiguousCommitError](err); ambiguous != c.ambiguous {
				t.Errorf("ambiguous is %v, want %v", ambiguous, c.ambiguous)
			}
			r.awaitDeferredTrips()
			r.wantRowCount(7, c.rows)
			if conn.IsClosed() {
				return
			}
			if attempts, err := r.insertTx(conn, 8); attempts != 1 || err != nil {
				t.Errorf("the next transaction: %d attempts, %v; want 1 and no error", attempts, err)
			}
			r.wantRowCount(8, 1)
		})
	}
}

// A deferred constraint fails only at commit. ExecuteTx calls such an error from RELEASE ambiguous.
func TestCommitErrorIsReturnedAsTheResponseToRelease(t *testing.T) {
	r := newFixture(t, emulateCockroach)
	if _, err := r.direct.Exec(r.ctx, "alter table "+r.table+" add unique (id) deferrable initially deferred"); err != nil {
		t.Fatal(err)
	}
	conn := r.connect()
	if _, err := r.insertTx(conn, 1); err != nil {
		t.Fatal(err)
	}
	_, err := r.insertTx(conn, 1)
	if _, ambiguous := errors.AsType[*crdb.AmbiguousCommitError](err); sqlState(err) != "23505" || !ambiguous {
		t.Errorf("err = %v, want an ambiguous commit with a unique violation (23505)", err)
	}
	r.wantRowCount(1, 1)
	if _, err := r.insertTx(conn, 2); err != nil {
		t.Errorf("the next transaction: %v", err)
	}
}

// A real conflict at commit is retried in a new transaction with the same isolation level.
// Without the proxy, ExecuteTx on PostgreSQL would return nil and commit nothing.
func TestEmulatedExecuteTxRetriesAfterWriteSkew(t *testing.T) {
	r := newFixture(t, emulateCockroach)
	if _, err := r.direct.Exec(r.ctx, "insert into "+r.table+" values (1), (1)"); err != nil {
		t.Fatal(err)
	}
	one, other := r.connect(), r.connect()
	read := "select count(*) from " + r.table + " where id = 1"
	attempts := 0
	err := crdbpgx.ExecuteTx(r.ctx, one, serializable, func(tx pgx.Tx) error {
		attempts++
		var n int
		var level string
		if err := tx.QueryRow(r.ctx, "show transaction_isolation").Scan(&level); err != nil || level != "serializable" {
			t.Errorf("attempt %d has isolation %s, %v; want serializable", attempts, level, err)
		}
		if err := tx.QueryRow(r.ctx, read).Scan(&n); err != nil {
			return err
		}
		if _, err := tx.Exec(r.ctx, "insert into "+r.table+" values (2)"); err != nil {
			return err
		}
		if attempts > 1 {
			return nil
		}
		// During the first attempt, another transaction reads what this one wrote and writes what it read.
		return crdbpgx.ExecuteTx(r.ctx, other, serializable, func(tx pgx.Tx) error {
			if err := tx.QueryRow(r.ctx, "select count(*) from "+r.table+" where id = 2").Scan(&n); err != nil {
				return err
			}
			_, err := tx.Exec(r.ctx, "insert into "+r.table+" values (1)")
			return err
		})
	})
	if err != nil || attempts != 2 {
		t.Errorf("%d attempts, %v; want 2 and none", attempts, err)
	}
	r.wantRowCount(2, 1) // only the retry's insert was committed
	r.wantRowCount(1, 3) // the 2 initial rows and the other transaction's
}

func TestReleaseCommitsInTheExtendedProtocol(t *testing.T) {
	r := newFixture(t, emulateCockroach)
	conn := r.connect()
	for _, sql := range []string{"begin", "savepoint cockroach_restart", "insert into " + r.table + " values (7)", "release savepoint cockroach_restart"} {
		rows, err := conn.Query(r.ctx, sql, pgx.QueryExecModeExec)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := countRows(rows); err != nil {
			t.Fatal(err)
		}
	}
	r.wantRowCount(7, 1)
	if conn.PgConn().TxStatus() != 'T' {
		t.Errorf("transaction status = %q, want T until the client sends COMMIT", conn.PgConn().TxStatus())
	}
	if _, err := conn.Exec(r.ctx, "commit"); err != nil {
		t.Error(err)
	}
}

func TestReleaseDoesNotCommitWithoutEmulation(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	r.injectFault("commit", mitm.Fault{Kind: mitm.Refuse, Code: "40001"})
	if _, err := r.insertTx(conn, 7); err != nil {
		t.Errorf("ExecuteTx = %v, want nil because it ignores the result of COMMIT", err)
	}
	r.wantFaultInjected()
	r.wantRowCount(7, 0) // which is why ExecuteTx is for CockroachDB only
}

func TestWithoutSystemTimeRemovesOnlyTheClause(t *testing.T) {
	t.Parallel()
	for sql, want := range map[string]string{
		"select 1 from t AS OF SYSTEM TIME '-10s' where x":                    "select 1 from t where x",
		"begin as of  system\ntime '-10s'":                                    "begin",
		"select 1 from t as of system time follower_read_timestamp()":         "select 1 from t",
		"select 1 from t as of system time with_max_staleness('10s') limit 1": "select 1 from t limit 1",
		"select 'of system time'":                                             "select 'of system time'",
	} {
		if got := mitm.WithoutSystemTime(sql); got != want {
			t.Errorf("%q became %q, want %q", sql, got, want)
		}
	}
}

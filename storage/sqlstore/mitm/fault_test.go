package mitm_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/sqlstore/mitm"
)

// insertModes are the protocol modes in which a client inserts one row and reads it back.
// Tests run the insert once before the fault, so that its statements are cached.
var insertModes = map[string]func(ctx context.Context, r *fixture, q querier, id int) (rowsSeen int, err error){
	"statement": func(ctx context.Context, r *fixture, q querier, id int) (int, error) {
		rows, err := q.Query(ctx, "insert into "+r.table+" values ($1, 'noted') returning id, note", id)
		if err != nil {
			return 0, err
		}
		return countRows(rows)
	},
	"batch": func(ctx context.Context, r *fixture, q querier, id int) (int, error) {
		var b pgx.Batch
		b.Queue("insert into "+r.table+" values ($1, 'noted')", id)
		b.Queue("select id, note from "+r.table+" where id = $1", id)
		results := q.SendBatch(ctx, &b)
		_, err := results.Exec()
		if err != nil {
			return 0, errors.Join(err, results.Close())
		}
		rows, err := results.Query()
		if err != nil {
			return 0, errors.Join(err, results.Close())
		}
		n, err := countRows(rows)
		return n, errors.Join(err, results.Close())
	},
	"simple": func(ctx context.Context, r *fixture, q querier, id int) (int, error) {
		rows, err := q.Query(ctx, "insert into "+r.table+" values ($1, 'noted') returning id, note", pgx.QueryExecModeSimpleProtocol, id)
		if err != nil {
			return 0, err
		}
		return countRows(rows)
	},
	"described": func(ctx context.Context, r *fixture, q querier, id int) (int, error) {
		rows, err := q.Query(ctx, "insert into "+r.table+" values ($1, 'noted') returning id, note", pgx.QueryExecModeExec, id)
		if err != nil {
			return 0, err
		}
		return countRows(rows)
	},
}

// querier is a connection or a transaction.
type querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

func countRows(rows pgx.Rows) (n int, err error) {
	defer rows.Close()
	for rows.Next() {
		n++
	}
	rows.Close()
	return n, rows.Err()
}

// faultCase is the expected effect of a fault on one round trip (a trip).
type faultCase struct {
	fault      mitm.Fault
	wantCode   string // the SQLSTATE that the client gets, "" for success, or "dropped" for a broken connection
	wantStored int    // copies of the row in the table afterwards
	wantRead   int    // rows the client read, in a pipeline
	wantAlive  bool   // the connection stays usable
}

// faultCases covers the faults that act at once. Refuse commits nothing and returns the error, and
// Lose commits and then returns the error. Their AtSync forms relay the rows first. Twice repeats
// the trip. The code 57P01 (shutdown) also closes the connection, as does an unknown kind.
func faultCases() []faultCase {
	return []faultCase{
		{mitm.Fault{}, "", 1, 1, true},
		{mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, "40001", 0, 0, true},
		{mitm.Fault{Kind: mitm.Refuse, Code: "40003"}, "40003", 0, 0, true},
		{mitm.Fault{Kind: mitm.Refuse, Code: "57014"}, "57014", 0, 0, true},
		{mitm.Fault{Kind: mitm.Refuse, Code: "57P01"}, "57P01", 0, 0, false},
		{mitm.Fault{Kind: mitm.Refuse}, "XX000", 0, 0, true},
		{mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}, "40001", 0, 1, true},
		{mitm.Fault{Kind: mitm.RefuseAtSync, Code: "57P01"}, "57P01", 0, 1, false},
		{mitm.Fault{Kind: mitm.Lose, Code: "40001"}, "40001", 1, 0, true},
		{mitm.Fault{Kind: mitm.Lose, Code: "40003"}, "40003", 1, 0, true},
		{mitm.Fault{Kind: mitm.Lose, Code: "57P01"}, "57P01", 1, 0, false},
		{mitm.Fault{Kind: mitm.LoseAtSync, Code: "40003"}, "40003", 1, 1, true},
		{mitm.Fault{Kind: mitm.LoseAtSync, Code: "57P01"}, "57P01", 1, 1, false},
		{mitm.Fault{Kind: mitm.DropBefore}, "dropped", 0, 0, false},
		{mitm.Fault{Kind: mitm.DropAfter}, "dropped", 1, 0, false},
		{mitm.Fault{Kind: mitm.DropMidRow}, "dropped", 1, 0, false},
		{mitm.Fault{Kind: mitm.Twice}, "", 2, 1, true},
		{mitm.Fault{Kind: mitm.Kind(99)}, "dropped", 0, 0, false},
	}
}

func TestFaultOutsideATransactionHasItsDocumentedEffect(t *testing.T) {
	t.Parallel()
	for name, insert := range insertModes {
		for _, p := range faultCases() {
			t.Run(name+"/"+p.fault.String(), func(t *testing.T) {
				r := newFixture(t)
				conn := r.connect()
				if _, err := insert(r.ctx, r, conn, 1); err != nil {
					t.Fatal(err)
				}
				r.injectFault(r.table, p.fault)
				seen, err := insert(r.ctx, r, conn, 2)
				r.wantFaultInjected()
				if got := sqlState(err); got != p.wantCode {
					t.Errorf("the client got %q (%v), want %q", got, err, p.wantCode)
				}
				wantSeen := p.wantRead
				if name == "simple" && p.fault.Kind == mitm.RefuseAtSync {
					wantSeen = 0 // for a simple query, RefuseAtSync acts like Refuse
				}
				if seen != wantSeen {
					t.Errorf("the client read %d rows, want %d", seen, wantSeen)
				}
				r.awaitDeferredTrips()
				r.wantRowCount(2, p.wantStored)
				r.wantConnAlive(conn, p.wantAlive, "")
			})
		}
	}
}

func TestFailedStatementAbortsItsTransactionOnBothSides(t *testing.T) {
	t.Parallel()
	for name, insert := range insertModes {
		for _, p := range faultCases() {
			t.Run(name+"/"+p.fault.String(), func(t *testing.T) {
				r := newFixture(t)
				conn := r.connect()
				if _, err := insert(r.ctx, r, conn, 1); err != nil {
					t.Fatal(err)
				} // row 1 is the warm-up; row 2 precedes the fault in the transaction, and row 3 meets it
				tx, err := conn.Begin(r.ctx)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := insert(r.ctx, r, tx, 2); err != nil {
					t.Fatal(err)
				}
				r.injectFault(r.table, p.fault)
				_, err = insert(r.ctx, r, tx, 3)
				r.wantFaultInjected()
				if got := sqlState(err); got != p.wantCode {
					t.Errorf("the client got %q (%v), want %q", got, err, p.wantCode)
				}
				r.awaitDeferredTrips()
				r.wantRowCount(3, 0)
				if p.wantCode == "" {
					if err := tx.Commit(r.ctx); err != nil {
						t.Errorf("commit: %v", err)
					}
					r.wantRowCount(2, 1)
					r.wantRowCount(3, p.wantStored)
					return
				}
				r.wantConnAlive(conn, p.wantAlive, "25P02")
				err = tx.Commit(r.ctx)
				if p.wantAlive && !errors.Is(err, pgx.ErrTxCommitRollback) || err == nil {
					t.Errorf("commit of a failed transaction = %v, want an error (a rollback if the connection is alive)", err)
				}
				r.wantRowCount(2, 0)
				r.wantRowCount(3, 0)
				r.wantConnAlive(conn, p.wantAlive, "")
			})
		}
	}
}

// The commit takes effect in exactly the cases in which the fault lets the trip execute.
func TestFaultAtCommitOrRollbackEndsTheTransaction(t *testing.T) {
	t.Parallel()
	for _, p := range faultCases() {
		for _, ending := range []string{"commit", "rollback"} {
			t.Run(ending+"/"+p.fault.String(), func(t *testing.T) {
				r := newFixture(t)
				conn := r.connect()
				tx, err := conn.Begin(r.ctx)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := insertModes["statement"](r.ctx, r, tx, 2); err != nil {
					t.Fatal(err)
				}
				r.injectFault(ending, p.fault)
				// Sent as plain SQL, because a failed tx.Rollback closes the connection.
				_, err = conn.Exec(r.ctx, ending)
				r.wantFaultInjected()
				if got := sqlState(err); got != p.wantCode {
					t.Errorf("the client got %q (%v), want %q", got, err, p.wantCode)
				}
				r.awaitDeferredTrips()
				want := min(p.wantStored, 1) // repeating a COMMIT inserts no second row
				if ending == "rollback" {
					want = 0
				}
				r.wantRowCount(2, want)
				r.wantConnAlive(conn, p.wantAlive, "")
				if p.wantAlive && conn.PgConn().TxStatus() != 'I' {
					t.Errorf("transaction status = %q, want idle", conn.PgConn().TxStatus())
				}
			})
		}
	}
}

func TestBatchWithBeginAndCommitFailsAsOneTrip(t *testing.T) {
	t.Parallel()
	for _, p := range faultCases() {
		t.Run(p.fault.String(), func(t *testing.T) {
			r := newFixture(t)
			conn := r.connect()
			send := func(id int) error {
				var b pgx.Batch
				b.Queue("begin isolation level serializable")
				b.Queue(fmt.Sprintf("insert into %s values ($1, 'noted')", r.table), id)
				b.Queue("commit")
				return conn.SendBatch(r.ctx, &b).Close()
			}
			if err := send(1); err != nil {
				t.Fatal(err)
			}
			r.proxy.Reset()
			r.injectFault(r.table, p.fault)
			err := send(2)
			r.wantFaultInjected()
			if got := sqlState(err); got != p.wantCode {
				t.Errorf("the client got %q (%v), want %q", got, err, p.wantCode)
			}
			r.awaitDeferredTrips()
			r.wantRowCount(2, p.wantStored)
			if got := r.proxy.Trips(); got != 1 {
				t.Errorf("%d trips, want 1", got)
			}
			r.wantConnAlive(conn, p.wantAlive, "")
		})
	}
}

// awaitDeferredTrips waits until the proxy has run all late and repeated trips.
func (r *fixture) awaitDeferredTrips() {
	r.t.Helper()
	if _, err := r.proxy.Late(r.ctx); err != nil {
		r.t.Fatal(err)
	}
}

// wantConnAlive checks that a connection is broken, or else that its next statement gets the
// SQLSTATE want: "" normally, and "25P02" in an aborted transaction.
func (r *fixture) wantConnAlive(conn *pgx.Conn, alive bool, want string) {
	r.t.Helper()
	_, err := conn.Exec(r.ctx, "select 1")
	if !alive {
		if err == nil || !conn.IsClosed() {
			r.t.Errorf("the connection is not broken (%v)", err)
		}
		return
	}
	if got := sqlState(err); got != want {
		r.t.Errorf("the next statement got %q (%v), want %q", got, err, want)
	}
}

func TestFaultKindsHaveDistinctNames(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for k := mitm.Pass; k <= mitm.Hold; k++ {
		if name := k.String(); name == "" || seen[name] {
			t.Errorf("kind %d has the empty or repeated name %q", int(k), name)
		} else {
			seen[name] = true
		}
	}
	if got := mitm.Kind(-1).String(); got != "kind -1" {
		t.Errorf("unknown kind = %q, want kind -1", got)
	}
	if got := (mitm.Fault{Kind: mitm.Lose, Code: "40003"}).String(); got != "lose 40003" {
		t.Errorf("fault = %q, want lose 40003", got)
	}
}

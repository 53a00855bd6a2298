package migrate

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// hookedDB passes each statement to around, which decides whether to run it.
type hookedDB struct {
	pool   *pgxpool.Pool
	around func(ctx context.Context, n int, sql string, run func() error) error // n from 1

	mu struct {
		sync.Mutex
		n int
	}
}

func (h *hookedDB) next() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.n++
	return h.mu.n
}

func (h *hookedDB) Exec(ctx context.Context, sql string, args ...any) (tag pgconn.CommandTag, err error) {
	err = h.around(ctx, h.next(), sql, func() error {
		tag, err = h.pool.Exec(ctx, sql, args...)
		return err
	})
	return tag, err
}

func (h *hookedDB) Query(ctx context.Context, sql string, args ...any) (rows pgx.Rows, err error) {
	err = h.around(ctx, h.next(), sql, func() error {
		rows, err = h.pool.Query(ctx, sql, args...)
		return err
	})
	if err != nil && rows != nil {
		rows.Close()
	}
	return rows, err
}

// fault is what happens to one statement.
type fault struct {
	name string
	err  error
	kill bool // all later statements fail too, as if the process had died
}

var errKilled = errors.New("killed")

var killed = fault{name: "killed", err: errKilled, kill: true}

// transientFaults are used in rotation. TestIsTransientClassifiesErrors covers each kind.
var transientFaults = []fault{
	{name: "40001", err: &pgconn.PgError{Code: "40001", Message: "restart transaction"}},
	{name: "40003", err: &pgconn.PgError{Code: "40003", Message: "result is ambiguous"}},
	{name: "57P01", err: &pgconn.PgError{Code: "57P01", Severity: "FATAL"}},
	{name: "EOF", err: fmt.Errorf("receive: %w", io.ErrUnexpectedEOF)},
	{name: "deadline", err: fmt.Errorf("timeout: %w", context.DeadlineExceeded)},
}

// Each statement of Up fails in turn, before or after it runs. Up retries a transient fault. After
// a kill, a second Up finishes the migration. The schema must equal that of a run without faults.
func TestUpRecoversFromAFaultAtAnyStatement(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	var statements []string
	m := newMigrator(t, Config{DB: &hookedDB{pool: pool, around: func(_ context.Context, _ int, sql string, run func() error) error {
		statements = append(statements, sql)
		return run()
	}}})
	mustUp(t, m, allStepIDs...)
	// The expected schema without the lease columns, which a second Up changes, and with them.
	want := [2]string{dumpSchema(t, pool, false), dumpSchema(t, pool, true)}
	t.Logf("%d statements", len(statements))
	// Each step renews the lease, runs and is recorded, except that one is empty on PostgreSQL. At
	// least 3 more statements set up the bookkeeping.
	if least := 3 + 3*len(allStepIDs) - 1; len(statements) < least {
		t.Fatalf("%d statements seen, want %d or more", len(statements), least)
	}
	for _, kill := range []bool{true, false} {
		for _, after := range []bool{false, true} {
			t.Run(fmt.Sprintf("kill=%t/after=%t", kill, after), func(t *testing.T) {
				t.Parallel()
				pool, _ := newEmptySchema(t) // shared, because new connections cost more than the migration
				schema := strings.TrimSpace(queryText(t, pool, "SELECT current_schema()"))
				for n := 1; n <= len(statements); n++ {
					f := transientFaults[n%len(transientFaults)]
					if kill {
						f = killed
					}
					t.Run(fmt.Sprintf("%d/%s", n, f.name), func(t *testing.T) {
						mustExec(t, pool, fmt.Sprintf("DROP SCHEMA %[1]s CASCADE; CREATE SCHEMA %[1]s", schema))
						testUpFault(t, pool, n, f, after, want)
					})
				}
			})
		}
	}
}

// testUpFault injects f at the nth statement, after running that statement if after is set.
func testUpFault(t *testing.T, pool *pgxpool.Pool, n int, f fault, after bool, want [2]string) {
	t.Helper()
	var hit string
	faulty := &hookedDB{pool: pool, around: func(_ context.Context, i int, sql string, run func() error) error {
		if i < n || i > n && !f.kill {
			return run()
		}
		if i == n {
			hit = sql
			if after {
				_ = run()
			}
		}
		return f.err
	}}
	_, err := newMigrator(t, Config{DB: faulty}).Up(t.Context())
	if hit == "" {
		t.Fatal("the fault was never injected")
	}
	if !f.kill && err != nil {
		t.Fatalf("Up did not retry a transient fault: %v\nat %s", err, hit)
	}
	if f.kill && err == nil && hit != releaseLease {
		t.Fatalf("Up succeeded although it was killed\nat %s", hit)
	}
	if !f.kill { // the first Up must have finished the migration
		if got := dumpSchema(t, pool, true); got != want[1] {
			t.Fatalf("got\n%swant\n%s", got, want[1])
		}
		return
	}
	if versionTableExists(t, pool) {
		expireLease(t, pool)
	}
	if _, err := newMigrator(t, Config{DB: pool}).Up(t.Context()); err != nil {
		t.Fatalf("second up: %v\nafter %s", err, hit)
	}
	if got := dumpSchema(t, pool, false); got != want[0] {
		t.Fatalf("got\n%swant\n%s", got, want[0])
	}
}

func versionTableExists(t *testing.T, db DB) bool {
	t.Helper()
	return queryText(t, db, `SELECT 1 FROM pg_tables WHERE schemaname = current_schema() AND tablename = 'warifu_schema'`) != ""
}

// The test terminates the pool's connections before each statement, so the errors are real ones.
func TestUpSurvivesLosingItsConnections(t *testing.T) {
	t.Parallel()
	_, url := newEmptySchema(t)
	name := "cut" + rand.Text()
	pool := connect(t, url+"&application_name="+name)
	other := connect(t, url)
	var cuts, failures int
	seen := map[string]int{}
	faulty := &hookedDB{pool: pool, around: func(_ context.Context, _ int, sql string, run func() error) error {
		if seen[sql]++; seen[sql]%2 == 1 { // the next try is let through
			if queryText(t, other, `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name = $1`, name) != "" {
				cuts++
			}
		}
		err := run()
		if err != nil {
			failures++
		}
		return err
	}}
	mustUp(t, newMigrator(t, Config{DB: faulty}), allStepIDs...)
	t.Logf("%d times cut, %d statements failed", cuts, failures)
	if cuts < 3*len(allStepIDs) || failures == 0 {
		t.Errorf("%d terminations, %d failed statements; want 3 or more terminations per step and some failures", cuts, failures)
	}
}

// Step 004.2, the sixth, fails with the row's SQLSTATE on every try.
func TestUpStopsAtAPermanentErrorOrTheRetryLimit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		code  string
		want  error // an error that Up must also wrap, or nil
		tries int
	}{
		"half applied":      {"XXA00", ErrHalfApplied, 1},
		"syntax":            {"42601", nil, 1},
		"duplicate rows":    {"23505", nil, 1},
		"always restarting": {"40001", nil, triesMax},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, _ := newEmptySchema(t)
			tries := 0
			refused := &pgconn.PgError{Code: c.code, ConstraintName: "things_owner_idx"}
			m := newMigrator(t, Config{DB: &hookedDB{pool: pool, around: func(_ context.Context, _ int, sql string, run func() error) error {
				if strings.Contains(sql, "things_owner_idx") {
					tries++
					return refused
				}
				return run()
			}}})
			applied, err := m.Up(t.Context())
			if !errors.Is(err, refused) || c.want != nil && !errors.Is(err, c.want) || !strings.Contains(err.Error(), "step 004.2 (004_more.sql)") {
				t.Errorf("err = %v, want the injected error and the name of step 004.2", err)
			}
			if tries != c.tries {
				t.Errorf("%d tries, want %d", tries, c.tries)
			}
			if got := stepIDs(applied); !slices.Equal(got, allStepIDs[:5]) {
				t.Errorf("applied %v, want the first 5 steps", got)
			}
			s, err := m.Status(t.Context())
			if err != nil || s.Version != 3 || s.Holder != "" || stepIDs(s.Pending)[0] != "004.2" {
				t.Errorf("status = %+v, %v; want version 3, no lease holder and 004.2 pending", s, err)
			}
		})
	}
}

func TestIsTransientClassifiesErrors(t *testing.T) {
	t.Parallel()
	// pgError returns a wrapped database error with a SQLSTATE.
	pgError := func(code, constraint, message string) error {
		return fmt.Errorf("exec: %w", &pgconn.PgError{Code: code, ConstraintName: constraint, Message: message})
	}
	for _, c := range []struct {
		err  error
		want bool
	}{
		{pgError("40001", "", ""), true},                           // serialization failure
		{pgError("40003", "", ""), true},                           // completion unknown
		{pgError("40P01", "", ""), true},                           // deadlock
		{pgError("57P01", "", ""), true},                           // shutdown
		{pgError("08006", "", ""), true},                           // connection failure
		{pgError("55P03", "", ""), true},                           // lock timeout
		{pgError("42P07", "", ""), true},                           // a concurrent CREATE of the same table
		{pgError("23505", "pg_class_relname_nsp_index", ""), true}, // the same race, detected in the catalog
		{pgError("23505", "things_owner_idx", ""), false},          // duplicate rows
		{pgError("XX000", "", "tuple concurrently updated"), true},
		{pgError("XX000", "", "cache lookup failed"), false},
		{pgError("XXA00", "", ""), false}, // a half-applied schema change on CockroachDB
		{pgError("42601", "", ""), false}, // syntax error
		{pgError("42501", "", ""), false}, // insufficient privilege
		{pgError("28P01", "", ""), false}, // wrong password
		{pgError("57014", "", ""), false}, // canceled
		{fmt.Errorf("receive: %w", io.ErrUnexpectedEOF), true},
		{fmt.Errorf("read: %w", net.ErrClosed), true},
		{&net.OpError{Op: "write", Err: syscall.EPIPE}, true},
		{context.DeadlineExceeded, true},
		{context.Canceled, false},
		{ErrLeaseLost, false},
		{pgx.ErrNoRows, false},
	} {
		if got := isTransient(c.err); got != c.want {
			t.Errorf("isTransient(%v) = %t, want %t", c.err, got, c.want)
		}
	}
	// A socket that does not exist.
	_, err := pgconn.Connect(t.Context(), "postgres:///none?host="+t.TempDir())
	if err == nil || !isTransient(err) {
		t.Errorf("connect error = %v, want a transient error", err)
	}
}

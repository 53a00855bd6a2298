package mitm_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// testTimeout bounds every wait of these tests.
const testTimeout = 30 * time.Second

func TestMain(m *testing.M) {
	// The wire tests log in by hand without a password, so they need their own server.
	_ = os.Unsetenv(pgtest.URLVariable)
	goleak.VerifyTestMain(testdb.M{M: m})
}

// fixture is a fault-injecting proxy in front of PostgreSQL, a direct connection that bypasses
// it, and a table. A trip is one round trip: a client's messages up to ReadyForQuery.
type fixture struct {
	t       *testing.T
	ctx     context.Context //nolint:containedctx // bounds every call of the test, as t.Context would
	proxy   *mitm.Proxy
	table   string
	direct  *pgx.Conn
	pending atomic.Pointer[pendingFault]
}

// pendingFault is a fault for the first round trip whose SQL contains text.
type pendingFault struct {
	text  string
	fault mitm.Fault
}

var tables atomic.Int64

func newFixture(t *testing.T, change ...func(*mitm.Config)) *fixture {
	t.Helper()
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	r := &fixture{t: t, ctx: ctx, table: fmt.Sprintf("t%d", tables.Add(1))}
	config := mitm.Config{Upstream: testdb.Shared(t).Addr(), Decide: r.decide}
	for _, c := range change {
		c(&config)
	}
	var err error
	if r.proxy, err = mitm.New(config); err != nil {
		t.Fatal(err)
	}
	if err := r.proxy.Start(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.proxy.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	if r.direct, err = pgx.Connect(ctx, testdb.Shared(t).URL()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.direct.Close(context.Background()) })
	if _, err := r.direct.Exec(ctx, "create table "+r.table+" (id int, note text)"); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *fixture) decide(trip mitm.Trip) mitm.Fault {
	o := r.pending.Load()
	if o == nil {
		return mitm.Fault{}
	}
	for _, sql := range trip.SQL {
		if strings.Contains(sql, o.text) && r.pending.CompareAndSwap(o, nil) {
			return o.fault
		}
	}
	return mitm.Fault{}
}

// injectFault schedules a fault for the next round trip whose SQL contains text.
func (r *fixture) injectFault(text string, fault mitm.Fault) {
	r.t.Helper()
	if !r.pending.CompareAndSwap(nil, &pendingFault{text, fault}) {
		r.t.Fatal("another fault is still pending")
	}
}

func (r *fixture) wantFaultInjected() {
	r.t.Helper()
	if r.pending.Load() != nil {
		r.t.Fatal("no round trip matched the pending fault")
	}
}

// connect returns a client behind the proxy; parameters go into the URL.
func (r *fixture) connect(parameters ...string) *pgx.Conn {
	r.t.Helper()
	url, err := r.proxy.URL(testdb.Shared(r.t).URL())
	if err != nil {
		r.t.Fatal(err)
	}
	for _, p := range parameters {
		url += "&" + p
	}
	conn, err := pgx.Connect(r.ctx, url)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() {
		_ = conn.Close(context.Background())
		<-conn.PgConn().CleanupDone()
	})
	return conn
}

// countRows returns the number of committed rows with the ID.
func (r *fixture) countRows(id int) int {
	r.t.Helper()
	var n int
	if err := r.direct.QueryRow(r.ctx, "select count(*) from "+r.table+" where id = $1", id).Scan(&n); err != nil {
		r.t.Fatal(err)
	}
	return n
}

func (r *fixture) wantRowCount(id, want int) {
	r.t.Helper()
	if got := r.countRows(id); got != want {
		r.t.Errorf("the table has row %d %d times, want %d", id, got, want)
	}
}

// sqlState returns the SQLSTATE of an error, "dropped" if it has none, and "" for nil.
func sqlState(err error) string {
	var e *pgconn.PgError
	switch {
	case err == nil:
		return ""
	case errors.As(err, &e):
		return e.Code
	default:
		return "dropped"
	}
}

package mitm_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestNewReportsEveryInvalidAddress(t *testing.T) {
	t.Parallel()
	_, err := mitm.New(mitm.Config{Upstream: "nowhere", Listen: "here"})
	if err == nil || !strings.Contains(err.Error(), "upstream") || !strings.Contains(err.Error(), "listen") {
		t.Errorf("New = %v, want an error that names upstream and listen", err)
	}
}

func TestProxyStartsOnceAndCloseEndsItsConnections(t *testing.T) {
	t.Parallel()
	p, err := mitm.New(mitm.Config{Upstream: testdb.Shared(t).Addr()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.URL(testdb.Shared(t).URL()); err == nil || p.Addr() != "" {
		t.Error("there is an address before Start")
	}
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.Start(t.Context()); err == nil {
		t.Error("a second Start is not refused")
	}
	url, err := p.URL("postgres://warifu@example.org:1/postgres?sslmode=disable")
	if want := "postgres://warifu@" + p.Addr() + "/postgres?sslmode=disable"; url != want || err != nil {
		t.Errorf("URL is %q, %v; want %q", url, err, want)
	}
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := p.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	}
	if err := conn.Ping(t.Context()); err == nil {
		t.Error("a connection outlives Close")
	}
	if err := p.Start(t.Context()); err == nil {
		t.Error("Start after Close is not refused")
	}
}

// A trip is one round trip to the database. The proxy passes each to Decide, which chooses its fault.
func TestDecideSeesEachTripWithItsSQL(t *testing.T) {
	var got []mitm.Trip
	r := newFixture(t, func(c *mitm.Config) {
		c.Decide = func(tr mitm.Trip) mitm.Fault {
			got = append(got, tr)
			return mitm.Fault{}
		}
	})
	conn := r.connect()
	insert, read := "insert into "+r.table+" values ($1)", "select id from "+r.table+" where id = $1"
	batch := func() {
		var b pgx.Batch
		b.Queue(insert, 1)
		b.Queue(read, 1)
		b.Queue(insert, 2)
		if err := conn.SendBatch(r.ctx, &b).Close(); err != nil {
			t.Fatal(err)
		}
	}
	batch()
	tx, err := conn.Begin(r.ctx)
	if err != nil {
		t.Fatal(err)
	}
	batch()
	if err := errors.Join(tx.Rollback(r.ctx), conn.DeallocateAll(r.ctx)); err != nil {
		t.Fatal(err)
	}
	batch()
	if _, err := conn.Exec(r.ctx, read, pgx.QueryExecModeExec, 1); err != nil {
		t.Fatal(err)
	}
	both, all := []string{insert, read}, []string{insert, read, insert}
	want := []mitm.Trip{
		{Prepares: both}, // pgx prepares a batch's new statements in a separate trip
		{SQL: all},
		{SQL: []string{"begin"}},
		{SQL: all, InTransaction: true},
		{SQL: []string{"rollback"}, InTransaction: true},
		{SQL: []string{"deallocate all"}},
		{Prepares: both}, // DeallocateAll emptied pgx's statement cache
		{SQL: all},
		{SQL: []string{read}, Prepares: []string{read}},
	}
	for i := range want {
		want[i].Index = i
	}
	equal := func(a, b mitm.Trip) bool {
		return a.Conn == b.Conn && a.Index == b.Index && a.InTransaction == b.InTransaction &&
			slices.Equal(a.SQL, b.SQL) && slices.Equal(a.Prepares, b.Prepares)
	}
	if !slices.EqualFunc(got, want, equal) {
		t.Errorf("the trips are\n%+v\nwant\n%+v", got, want)
	}
}

func TestFailedPrepareDoesNotRebindAStatementName(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	prepare := func(sql, want string) {
		t.Helper()
		if _, err := conn.PgConn().Prepare(r.ctx, "name", sql, nil); sqlState(err) != want {
			t.Fatalf("prepare %q: %v, want %q", sql, err, want)
		}
	}
	wantExecutes := func(want string) {
		t.Helper()
		r.proxy.Reset()
		if _, err := conn.PgConn().ExecPrepared(r.ctx, "name", nil, nil, nil).Close(); err != nil {
			t.Fatal(err)
		}
		if r.proxy.Count(func(tr mitm.Trip) bool { return slices.Equal(tr.SQL, []string{want}) }) != 1 {
			t.Errorf("%q was not executed", want)
		}
	}
	prepare("select 1", "")
	prepare("select 2", "42P05") // the name is taken
	wantExecutes("select 1")
	if err := conn.PgConn().Deallocate(r.ctx, "name"); err != nil {
		t.Fatal(err)
	}
	prepare("select nothing there", "42703")
	prepare("select 3", "")
	wantExecutes("select 3")
}

func TestStatsCountTripsUntilReset(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	first := r.connect().PgConn()
	if err := first.Close(r.ctx); err != nil {
		t.Fatal(err)
	}
	insert := "insert into " + r.table + " values ($1)"
	r.injectFault("insert", mitm.Fault{Kind: mitm.Refuse, Code: "40001"})
	for want := range 3 {
		wantCode := ""
		if want == 0 {
			wantCode = "40001"
		}
		if _, err := conn.Exec(r.ctx, insert, want); sqlState(err) != wantCode {
			t.Fatalf("err = %v, want SQLSTATE %q", err, wantCode)
		}
	}
	if err := conn.Ping(r.ctx); err != nil {
		t.Fatal(err)
	}
	// Decide is asked about 7 trips: 3 inserts, 1 ping, 2 prepares, and the Close with which pgx
	// discards the statement after the error. All but the refused insert are forwarded. Only the
	// inserts count as Trips.
	if got, want := r.proxy.Stats(), (mitm.Stats{Connections: 2, Asked: 7, Trips: 3, Forwarded: 6}); got != want {
		t.Errorf("the counters are %+v, want %+v", got, want)
	}
	inserts := func(tr mitm.Trip) bool { return slices.Equal(tr.SQL, []string{insert}) }
	if got := r.proxy.Count(inserts); got != 3 {
		t.Errorf("Count is %d, want 3", got)
	}
	r.proxy.Reset()
	if got := r.proxy.Stats(); got != (mitm.Stats{}) || r.proxy.Count(inserts) != 0 {
		t.Errorf("after Reset: stats = %+v, %d inserts; want all zero", got, r.proxy.Count(inserts))
	}
}

func TestCutBreaksConnectionsAndRefusingBlocksNewOnes(t *testing.T) {
	r := newFixture(t)
	url, err := r.proxy.URL(testdb.Shared(r.t).URL())
	if err != nil {
		t.Fatal(err)
	}
	pool, err := pgxpool.New(r.ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	other := r.connect()
	tx, err := other.Begin(r.ctx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(r.ctx, "insert into "+r.table+" values (1)"); err != nil {
		t.Fatal(err)
	}
	if err := pool.Ping(r.ctx); err != nil {
		t.Fatal(err)
	}
	r.proxy.Refusing(true)
	if err := tx.Conn().Ping(r.ctx); err != nil {
		t.Errorf("Refusing broke a connection: %v", err)
	}
	r.proxy.Cut()
	if err := tx.Commit(r.ctx); sqlState(err) != "dropped" {
		t.Errorf("commit after Cut = %v, want a dropped connection", err)
	}
	r.wantRowCount(1, 0)
	if err := pool.Ping(r.ctx); err == nil {
		t.Error("a ping succeeded while the proxy refuses connections")
	}
	r.proxy.Refusing(false)
	if _, err := pool.Exec(r.ctx, "insert into "+r.table+" values (2)"); err != nil {
		t.Errorf("insert after Refusing(false): %v", err)
	}
	r.wantRowCount(2, 1)
}

func TestClientsAreDroppedWhileTheUpstreamIsDown(t *testing.T) {
	closedListener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := closedListener.Close(); err != nil {
		t.Fatal(err)
	}
	r := newFixture(t, func(c *mitm.Config) { c.Upstream = closedListener.Addr().String() })
	url, err := r.proxy.URL(testdb.Shared(r.t).URL())
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if conn, err := pgx.Connect(r.ctx, url); sqlState(err) != "dropped" {
			t.Errorf("connect = %v, %v; want a dropped connection", conn, err)
		}
	}
}

func TestCancelRequestReachesTheDatabase(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	done := make(chan error, 1)
	go func() {
		_, err := conn.Exec(r.ctx, "select pg_sleep(60)")
		done <- err
	}()
	running := "select count(*) from pg_stat_activity where pid = $1 and wait_event = 'PgSleep'"
	for n := 0; n == 0; {
		if err := r.direct.QueryRow(r.ctx, running, conn.PgConn().PID()).Scan(&n); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.PgConn().CancelRequest(r.ctx); err != nil {
		t.Fatal(err)
	}
	if err := <-done; sqlState(err) != "57014" {
		t.Errorf("err = %v, want query_canceled (57014)", err)
	}
	if got := r.proxy.Stats().Cancels; got != 1 {
		t.Errorf("%d cancels, want 1", got)
	}
}

func TestClientThatPrefersTLSFallsBackToPlaintext(t *testing.T) {
	r := newFixture(t)
	url, err := r.proxy.URL(strings.Replace(testdb.Shared(t).URL(), "sslmode=disable", "sslmode=prefer", 1))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgx.Connect(r.ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(conn.Ping(r.ctx), conn.Close(r.ctx)); err != nil {
		t.Error(err)
	}
}

// The TwiceLate fault saves each trip, and Redeliver sends it again on a new connection.
// The expected strings list wire message types: R is an authentication message, I is
// EmptyQueryResponse, and ZI is ReadyForQuery in the idle state.
func TestPasswordIsRelayedButNotReusedForRedelivery(t *testing.T) {
	fakeDatabase, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = fakeDatabase.Close() })
	r := newFixture(t, func(c *mitm.Config) {
		c.Upstream = fakeDatabase.Addr().String()
		c.Decide = func(mitm.Trip) mitm.Fault { return mitm.Fault{Kind: mitm.TwiceLate} }
	})
	served := make(chan error, 1)
	go func() { served <- servePasswordDatabase(fakeDatabase) }()
	w := &wireClient{t: t}
	var d net.Dialer
	if w.conn, err = d.DialContext(r.ctx, "tcp", r.proxy.Addr()); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.conn.Close() }()
	w.Frontend = pgproto3.NewFrontend(w.conn, w.conn)
	w.send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "warifu"}})
	if got := w.readUntil("R"); got != "R" {
		t.Fatalf("response to startup = %q, want a password request", got)
	}
	w.send(&pgproto3.PasswordMessage{Password: "secret"})
	if got := w.readUntil("Z"); got != "R ZI" {
		t.Errorf("response to the password = %q, want R ZI", got)
	}
	w.send(&pgproto3.Query{String: ""})
	if got := w.readUntil("Z"); got != "I ZI" {
		t.Errorf("response to an empty query = %q, want I ZI", got)
	}
	if _, err := r.proxy.Redeliver(r.ctx); err == nil || !strings.Contains(err.Error(), "password") {
		t.Errorf("Redeliver = %v, want an error about the missing password", err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}

// servePasswordDatabase fakes a database that requests a password from each of two clients,
// and responds to one empty query.
func servePasswordDatabase(listener net.Listener) error {
	for i := range 2 {
		c, err := listener.Accept()
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		b := pgproto3.NewBackend(c, c)
		if _, err := b.ReceiveStartupMessage(); err != nil {
			return err
		}
		b.Send(&pgproto3.AuthenticationCleartextPassword{})
		if err := b.Flush(); err != nil || i == 1 {
			return err
		}
		if m, err := b.Receive(); err != nil || m.(*pgproto3.PasswordMessage).Password != "secret" {
			return fmt.Errorf("the password is %v, %w", m, err)
		}
		b.Send(&pgproto3.AuthenticationOk{})
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if err := b.Flush(); err != nil {
			return err
		}
		if _, err := b.Receive(); err != nil {
			return err
		}
		b.Send(&pgproto3.EmptyQueryResponse{})
		b.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		if err := b.Flush(); err != nil {
			return err
		}
	}
	return nil
}

func TestBackendTerminationReachesAnIdleClient(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	if _, err := r.direct.Exec(r.ctx, "select pg_terminate_backend($1)", conn.PgConn().PID()); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.PgConn().ReceiveMessage(r.ctx); sqlState(err) != "57P01" {
		t.Errorf("err = %v, want admin_shutdown (57P01)", err)
	}
	r.wantConnAlive(conn, false, "")
}

func TestNotificationReachesAnIdleClient(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	if _, err := conn.Exec(r.ctx, "listen "+r.table); err != nil {
		t.Fatal(err)
	}
	if _, err := r.direct.Exec(r.ctx, "notify "+r.table+", 'hello'"); err != nil {
		t.Fatal(err)
	}
	n, err := conn.WaitForNotification(r.ctx)
	if err != nil || n.Payload != "hello" {
		t.Errorf("notification = %v, %v; want the payload hello", n, err)
	}
}

// Each direction carries about 12 MB, more than the sockets buffer. The batch is executed under all
// three faults. LoseAtSync then reports its default error, XX000.
func TestLargePipelineAndReplyDoNotDeadlock(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	note := strings.Repeat("x", 4096)
	for _, kind := range []mitm.Kind{mitm.Pass, mitm.TwiceLate, mitm.LoseAtSync} {
		r.injectFault("values", mitm.Fault{Kind: kind})
		var b pgx.Batch
		for range 3000 {
			b.Queue("insert into "+r.table+" values ($1, $2) returning *", int(kind), note)
		}
		err := conn.SendBatch(r.ctx, &b).Close()
		r.wantFaultInjected()
		if want := map[mitm.Kind]string{mitm.LoseAtSync: "XX000"}[kind]; sqlState(err) != want {
			t.Errorf("%v: the client got %v, want %q", kind, err, want)
		}
		r.wantRowCount(int(kind), 3000)
	}
}

func TestConcurrentConnectionsGetTheirOwnReplies(t *testing.T) {
	r := newFixture(t)
	url, err := r.proxy.URL(testdb.Shared(r.t).URL())
	if err != nil {
		t.Fatal(err)
	}
	const workers, each = 8, 40
	done := make(chan error, workers)
	for w := range workers {
		go func() {
			conn, err := pgx.Connect(r.ctx, url)
			for i := 0; i < each && err == nil; i++ {
				var got int
				err = conn.QueryRow(r.ctx, "insert into "+r.table+" values ($1) returning id", w*each+i).Scan(&got)
				if err == nil && got != w*each+i {
					err = fmt.Errorf("wrote %d, read %d", w*each+i, got)
				}
			}
			done <- errors.Join(err, conn.Close(context.Background()))
		}()
	}
	for range workers {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if got := r.proxy.Trips(); got != workers*each {
		t.Errorf("%d trips, want %d", got, workers*each)
	}
}

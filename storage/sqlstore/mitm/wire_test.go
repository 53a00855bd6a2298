package mitm_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/warifu/warifu/storage/sqlstore/mitm"
)

// wireClient speaks the PostgreSQL wire protocol directly.
type wireClient struct {
	*pgproto3.Frontend
	t    *testing.T
	conn net.Conn
}

func (r *fixture) dialWire() *wireClient {
	r.t.Helper()
	var d net.Dialer
	conn, err := d.DialContext(r.ctx, "tcp", r.proxy.Addr())
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = conn.Close() })
	deadline, _ := r.ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		r.t.Fatal(err)
	}
	w := &wireClient{pgproto3.NewFrontend(conn, conn), r.t, conn}
	w.send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "warifu", "database": "warifu"}})
	w.readUntil("Z")
	return w
}

func (w *wireClient) send(messages ...pgproto3.FrontendMessage) {
	w.t.Helper()
	for _, m := range messages {
		w.Send(m)
	}
	if err := w.Flush(); err != nil {
		w.t.Fatal(err)
	}
}

// readUntil reads up to a message of the given type, and lists the types, such as "1 2 D C ZI":
// ParseComplete, BindComplete, DataRow, CommandComplete and ReadyForQuery (idle). An error is "E"
// with its SQLSTATE, and "end" is a closed connection.
func (w *wireClient) readUntil(kind string) string {
	w.t.Helper()
	var got []string
	for {
		m, err := w.Receive()
		if err != nil {
			return strings.Join(append(got, "end"), " ")
		}
		raw, err := m.Encode(nil)
		if err != nil {
			w.t.Fatal(err)
		}
		name := string(raw[:1])
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			name += m.Code
		case *pgproto3.ReadyForQuery:
			name += string(m.TxStatus)
		}
		got = append(got, name)
		if string(raw[:1]) == kind {
			return strings.Join(got, " ")
		}
	}
}

func insertMessages(table string, id int) []pgproto3.FrontendMessage {
	return []pgproto3.FrontendMessage{
		&pgproto3.Parse{Query: fmt.Sprintf("insert into %s values (%d, 'noted') returning note", table, id)},
		&pgproto3.Bind{}, &pgproto3.Execute{},
	}
}

// Refuse replaces the trip (one round trip) with an error, and Lose replaces only its reply. Their
// AtSync forms relay the reply up to ReadyForQuery first. The code 57P01 closes the connection.
func TestEachFaultSendsItsDocumentedMessages(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fault mitm.Fault
		want  string
	}{
		{mitm.Fault{}, "1 2 D C ZI"},
		{mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, "E40001 ZI"},
		{mitm.Fault{Kind: mitm.Refuse, Code: "57P01"}, "E57P01 end"},
		{mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}, "1 2 D C E40001 ZI"},
		{mitm.Fault{Kind: mitm.RefuseAtSync, Code: "57P01"}, "1 2 D C E57P01 end"},
		{mitm.Fault{Kind: mitm.Lose, Code: "40003"}, "E40003 ZI"},
		{mitm.Fault{Kind: mitm.LoseAtSync, Code: "40003"}, "1 2 D C E40003 ZI"},
		{mitm.Fault{Kind: mitm.LoseAtSync, Code: "57P01"}, "1 2 D C E57P01 end"},
		{mitm.Fault{Kind: mitm.DropBefore}, "end"},
		{mitm.Fault{Kind: mitm.DropAfter}, "end"},
		{mitm.Fault{Kind: mitm.DropMidRow}, "1 2 end"},
		{mitm.Fault{Kind: mitm.Twice}, "1 2 D C ZI"},
		{mitm.Fault{Kind: mitm.TwiceLate}, "1 2 D C ZI"},
	} {
		t.Run(c.fault.String(), func(t *testing.T) {
			r := newFixture(t)
			w := r.dialWire()
			r.injectFault("insert", c.fault)
			w.send(append(insertMessages(r.table, 1), &pgproto3.Sync{})...)
			if got := w.readUntil("Z"); got != c.want {
				t.Errorf("the client got %q, want %q", got, c.want)
			}
		})
	}
}

// If the reply has no row, the client gets half of its first message.
func TestDropMidRowSendsHalfOfTheFirstRow(t *testing.T) {
	t.Parallel()
	for sql, want := range map[string]string{
		// The whole RowDescription (T), and then 8 of the 17 bytes of the DataRow (D).
		"select 'abcdef' as a": "T\x00\x00\x00\x1a\x00\x01a\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x19\xff\xff\xff\xff\xff\xff\x00\x00" + "D\x00\x00\x00\x10\x00\x01\x00",
		// 5 of the 11 bytes of the CommandComplete (C).
		"begin": "C\x00\x00\x00\x0a",
	} {
		t.Run(sql, func(t *testing.T) {
			r := newFixture(t)
			w := r.dialWire()
			r.injectFault(sql, mitm.Fault{Kind: mitm.DropMidRow})
			w.send(&pgproto3.Query{String: sql})
			got, err := io.ReadAll(w.conn)
			if string(got) != want || err != nil {
				t.Errorf("the client got %q, %v; want %q", got, err, want)
			}
		})
	}
}

// One trip inserts row 1, flushes, and inserts row 2. The fault affects both inserts.
func TestFlushIsAnsweredAtOnceButDoesNotEndTheTrip(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fault mitm.Fault
		want  string // the response to the part after the Flush
		rows  int    // committed copies of each row
	}{
		{mitm.Fault{}, "1 2 D C ZI", 1},
		{mitm.Fault{Kind: mitm.Refuse, Code: "40001"}, "E40001 ZI", 0},
		{mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}, "1 2 D C E40001 ZI", 0},
		{mitm.Fault{Kind: mitm.Lose, Code: "40003"}, "E40003 ZI", 1},
		{mitm.Fault{Kind: mitm.DropBefore}, "end", 0},
		{mitm.Fault{Kind: mitm.DropAfter}, "end", 1},
		{mitm.Fault{Kind: mitm.Twice}, "1 2 D C ZI", 2},
	} {
		t.Run(c.fault.String(), func(t *testing.T) {
			r := newFixture(t)
			w := r.dialWire()
			r.injectFault("values (2", c.fault)
			w.send(append(insertMessages(r.table, 1), &pgproto3.Flush{})...)
			if got := w.readUntil("C"); got != "1 2 D C" {
				t.Fatalf("response to the flushed part = %q, want 1 2 D C", got)
			}
			w.send(append(insertMessages(r.table, 2), &pgproto3.Sync{})...)
			if got := w.readUntil("Z"); got != c.want {
				t.Errorf("the client got %q, want %q", got, c.want)
			}
			r.wantFaultInjected()
			r.awaitDeferredTrips()
			r.wantRowCount(1, c.rows)
			r.wantRowCount(2, c.rows)
			forwarded := 1
			if c.fault.Kind == mitm.Refuse || c.fault.Kind == mitm.DropBefore {
				forwarded = 0
			}
			if got := r.proxy.Stats().Forwarded; got != forwarded {
				t.Errorf("%d trips forwarded, want %d", got, forwarded)
			}
			if got := r.proxy.Count(func(tr mitm.Trip) bool { return len(tr.SQL) == 2 }); got != 1 {
				t.Errorf("%d trips with both texts, want 1", got)
			}
			if strings.HasSuffix(c.want, "end") {
				return
			}
			w.send(append(insertMessages(r.table, 3), &pgproto3.Sync{})...)
			if got := w.readUntil("Z"); got != "1 2 D C ZI" {
				t.Errorf("response to the next trip = %q, want 1 2 D C ZI", got)
			}
			// Nothing of a refused trip is left open for the next Sync.
			r.wantRowCount(1, c.rows)
		})
	}
}

func TestFaultAffectsOnlyOneOfSeveralPipelinedTrips(t *testing.T) {
	r := newFixture(t)
	w := r.dialWire()
	r.injectFault("values (2", mitm.Fault{Kind: mitm.Refuse, Code: "40001"})
	var all []pgproto3.FrontendMessage
	for id := range 4 {
		all = append(append(all, insertMessages(r.table, id)...), &pgproto3.Sync{})
	}
	w.send(all...)
	for id, want := range []string{"1 2 D C ZI", "1 2 D C ZI", "E40001 ZI", "1 2 D C ZI"} {
		if got := w.readUntil("Z"); got != want {
			t.Errorf("trip %d got %q, want %q", id, got, want)
		}
	}
}

// In the expected response, 3 is CloseComplete.
func TestClosingAPortalKeepsTheStatementOfTheSameName(t *testing.T) {
	r := newFixture(t)
	w := r.dialWire()
	w.send(&pgproto3.Parse{Name: "a", Query: "select 1"}, &pgproto3.Parse{Name: "b", Query: "select 2"},
		&pgproto3.Bind{DestinationPortal: "b", PreparedStatement: "a"}, &pgproto3.Close{ObjectType: 'P', Name: "b"},
		&pgproto3.Close{ObjectType: 'S', Name: "a"}, &pgproto3.Parse{Name: "a", Query: "select 3"}, &pgproto3.Sync{})
	if got := w.readUntil("Z"); got != "1 1 2 3 3 1 ZI" {
		t.Fatalf("response = %q, want 1 1 2 3 3 1 ZI", got)
	}
	for name, sql := range map[string]string{"a": "select 3", "b": "select 2", "": ""} {
		r.proxy.Reset()
		w.send(&pgproto3.Bind{PreparedStatement: name}, &pgproto3.Execute{}, &pgproto3.Sync{})
		w.readUntil("Z")
		if r.proxy.Count(func(tr mitm.Trip) bool { return len(tr.SQL) == 1 && tr.SQL[0] == sql }) != 1 {
			t.Errorf("statement %q was not resolved to %q", name, sql)
		}
	}
}

// A is NotificationResponse, and S is ParameterStatus.
func TestSessionMessagesSurviveALostReply(t *testing.T) {
	r := newFixture(t)
	w := r.dialWire()
	for sql, want := range map[string]string{
		"notify " + r.table:                        "A E40003 ZI",
		"set application_name = '" + r.table + "'": "S E40003 ZI",
	} {
		w.send(&pgproto3.Query{String: "listen " + r.table})
		w.readUntil("Z")
		r.injectFault(sql, mitm.Fault{Kind: mitm.Lose, Code: "40003"})
		w.send(&pgproto3.Query{String: sql})
		if got := w.readUntil("Z"); got != want {
			t.Errorf("%s: the client got %q, want %q", sql, got, want)
		}
	}
}

func TestFaultAppliesToACopyAndItsData(t *testing.T) {
	t.Parallel()
	for _, p := range faultCases() {
		t.Run(p.fault.String(), func(t *testing.T) {
			r := newFixture(t)
			conn := r.connect()
			rows := func(yield func(int) bool) {
				for range 2000 {
					if !yield(2) {
						return
					}
				}
			}
			source := func() pgx.CopyFromSource {
				var ids [][]any
				for id := range rows {
					ids = append(ids, []any{id, "noted"})
				}
				return pgx.CopyFromRows(ids)
			}
			r.injectFault("copy ", p.fault)
			_, err := conn.CopyFrom(r.ctx, pgx.Identifier{r.table}, []string{"id", "note"}, source())
			r.wantFaultInjected()
			// A client that is still writing may notice the closed connection before it reads the error.
			if got := sqlState(err); got != p.wantCode && (p.wantAlive || got != "dropped") {
				t.Errorf("the client got %q (%v), want %q", got, err, p.wantCode)
			}
			r.awaitDeferredTrips()
			r.wantRowCount(2, p.wantStored*2000)
			r.wantConnAlive(conn, p.wantAlive, "")
		})
	}
}

func TestFailedCopyLeavesTheConnectionUsable(t *testing.T) {
	r := newFixture(t)
	if _, err := r.direct.Exec(r.ctx, "alter table "+r.table+" add primary key (id)"); err != nil {
		t.Fatal(err)
	}
	conn := r.connect()
	var ids [][]any
	for range 100_000 {
		ids = append(ids, []any{1, "noted"})
	}
	_, err := conn.CopyFrom(r.ctx, pgx.Identifier{r.table}, []string{"id", "note"}, pgx.CopyFromRows(ids))
	if sqlState(err) != "23505" {
		t.Errorf("err = %v, want a unique violation (23505)", err)
	}
	r.wantConnAlive(conn, true, "") // the next statement succeeds
}

func TestMalformedInputClosesOnlyItsOwnConnection(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	for _, raw := range []string{"GET / HTTP/1.1\r\n\r\n", "\x00\x00\x00\x04", "\x00\x00\x00\x08\x00\x00\x00\x01", "\x00\x00"} {
		var d net.Dialer
		c, err := d.DialContext(r.ctx, "tcp", r.proxy.Addr())
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Write([]byte(raw))
		if tcp, ok := c.(*net.TCPConn); ok {
			err = errors.Join(err, tcp.CloseWrite())
		}
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := io.ReadAll(c); len(got) > 0 {
			t.Errorf("response to %q = %q, want none", raw, got)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	w := r.dialWire()
	if _, err := w.conn.Write([]byte("Q\xff\xff\xff\xff")); err != nil {
		t.Fatal(err)
	}
	if got := w.readUntil("Z"); got != "end" {
		t.Errorf("response to a message with an invalid length = %q, want a closed connection", got)
	}
	r.wantConnAlive(conn, true, "")
}

package mitm

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Trip describes one round trip through the proxy: a PostgreSQL client's messages until it waits
// for ReadyForQuery. Its slices must not be modified.
type Trip struct {
	// Conn numbers the client's connections from 0. Proxy.Reset does not restart the numbering.
	Conn int
	// Index numbers the trips of all connections since the last Proxy.Reset, from 0.
	Index int
	// SQL lists the executed statements as the client sent them. It is empty if the trip only
	// prepares or closes. A simple Query is always one entry. A statement whose Parse the proxy did
	// not see is "".
	SQL []string
	// Prepares has the texts of the trip's Parse messages.
	Prepares []string
	// InTransaction reports that the trip started inside a transaction block, possibly an aborted
	// one.
	InTransaction bool
}

// trip is a Trip with its raw messages and execution state. The proxy can rewrite SQL before
// forwarding it, and can send a trip twice to simulate a duplicated request.
type trip struct {
	Trip
	raw     []byte // the trip's messages, with rewritten SQL
	sent    int    // bytes of raw that a Flush has forwarded already
	simple  bool   // ended by Query or FunctionCall, not by Sync
	names   []nameChange
	needs   []*statement // statements that this trip uses and earlier trips prepared
	replay  bool         // this is the second send, so raw includes any COPY data
	record  bool         // append COPY data to raw, for a second send
	rewrite func(string) string
}

type statement struct {
	sql   string
	parse []byte // the Parse message, with rewritten SQL
}

// nameChange records that a trip prepares a named statement (Parse) or, if the statement field is
// nil, closes it (Close). The database acknowledges each change, in order.
type nameChange struct {
	name      string
	statement *statement
}

// portalClosed is the name in a nameChange that closes a portal instead of a statement. No
// statement can have this name, because names end at their first zero byte.
const portalClosed = "\x00"

type names struct {
	statements map[string]*statement
	portals    map[string]string // SQL by portal name; stale entries are harmless
}

// confirm applies, in order, those of a trip's changes that the database has acknowledged.
func (n *names) confirm(changes []nameChange, confirmed int) {
	for _, c := range changes[:min(confirmed, len(changes))] {
		if c.statement != nil {
			n.statements[c.name] = c.statement
		} else {
			delete(n.statements, c.name)
		}
	}
}

func (t *trip) add(f frame, known *names) (err error) {
	switch f.kind() {
	case toServerParse:
		f, err = t.addParse(f)
	case toServerBind:
		err = t.addBind(f, known)
	case toServerClose:
		err = t.addClose(f)
	case toServerExecute:
		var m pgproto3.Execute
		if err = m.Decode(f.body()); err == nil {
			t.SQL = append(t.SQL, known.portals[m.Portal])
		}
	case toServerQuery:
		t.simple = true
		f, err = t.addQuery(f)
	case toServerFunctionCall:
		t.simple = true
	}
	if err != nil {
		return fmt.Errorf("read a message of type %q: %w", f.kind(), err)
	}
	if len(t.raw)+len(f) > tripBytesMax {
		return errTooLarge
	}
	t.raw = append(t.raw, f...)
	return nil
}

func endsTrip(kind byte) bool {
	return kind == toServerSync || kind == toServerQuery || kind == toServerFunctionCall
}

func (t *trip) addParse(f frame) (frame, error) {
	var m pgproto3.Parse
	if err := m.Decode(f.body()); err != nil {
		return f, err
	}
	sql := m.Query
	t.Prepares = append(t.Prepares, sql)
	if m.Query = t.rewritten(sql); m.Query != sql {
		f = encode(&m)
	}
	t.names = append(t.names, nameChange{m.Name, &statement{sql, f}})
	return f, nil
}

func (t *trip) addQuery(f frame) (frame, error) {
	var m pgproto3.Query
	if err := m.Decode(f.body()); err != nil {
		return f, err
	}
	sql := m.String
	t.SQL = append(t.SQL, sql)
	if m.String = t.rewritten(sql); m.String != sql {
		f = encode(&m)
	}
	return f, nil
}

func (t *trip) rewritten(sql string) string {
	if t.rewrite == nil {
		return sql
	}
	return t.rewrite(sql)
}

func (t *trip) addBind(f frame, known *names) error {
	var m pgproto3.Bind
	if err := m.Decode(f.body()); err != nil {
		return err
	}
	known.portals[m.DestinationPortal] = ""
	for i := len(t.names) - 1; i >= 0; i-- {
		if c := t.names[i]; c.name == m.PreparedStatement {
			if c.statement != nil {
				known.portals[m.DestinationPortal] = c.statement.sql
			}
			return nil
		}
	}
	if st := known.statements[m.PreparedStatement]; st != nil {
		known.portals[m.DestinationPortal] = st.sql
		if !slices.Contains(t.needs, st) {
			t.needs = append(t.needs, st)
		}
	}
	return nil
}

func (t *trip) addClose(f frame) error {
	var m pgproto3.Close
	if err := m.Decode(f.body()); err != nil {
		return err
	}
	if m.ObjectType == 'S' {
		t.names = append(t.names, nameChange{name: m.Name})
		return nil
	}
	// The database also acknowledges closing a portal, so add an entry to keep t.names aligned with
	// the acknowledgments.
	t.names = append(t.names, nameChange{name: portalClosed})
	return nil
}

var (
	endOfTransaction = regexp.MustCompile(`(?is)^\s*(commit|end|rollback|abort)(\s+(work|transaction))?(\s+and\s+no\s+chain)?\s*;?\s*$`)
	beginsWithBegin  = regexp.MustCompile(`(?is)^\s*(begin|start\s+transaction)\b`)
)

func (t *trip) endsTransaction() bool {
	return len(t.SQL) > 0 && endOfTransaction.MatchString(t.SQL[len(t.SQL)-1])
}

// begin returns the trip's BEGIN statement, or "".
func (t *trip) begin() string {
	for _, sql := range t.SQL {
		if beginsWithBegin.MatchString(sql) {
			return strings.TrimSpace(t.rewritten(sql))
		}
	}
	return ""
}

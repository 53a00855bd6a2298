package mitm

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Kind is a type of fault that the proxy injects between a PostgreSQL client and the database. A
// fault applies to one round trip (a trip): the client's messages up to the point where it waits
// for ReadyForQuery.
type Kind int

// The kinds of fault. To "execute" a trip means to let the database run all of it, including any
// implicit commit.
const (
	// Pass forwards the trip and its reply.
	Pass Kind = iota
	// Refuse does not forward the trip, and returns the error Fault.Code. An open transaction ends
	// up as the client would expect after that error: rolled back if the trip was a COMMIT or
	// ROLLBACK, and otherwise aborted.
	Refuse
	// RefuseAtSync imitates a failed commit: it relays a pipeline's rows and command tags, then
	// rolls back and returns Fault.Code. A real error is relayed unchanged, and a COMMIT in
	// mid-pipeline is not undone. For a simple Query, or a pipeline that ends with COMMIT or
	// ROLLBACK, it acts like Refuse.
	RefuseAtSync
	// Lose executes the trip, but returns Fault.Code instead of the reply. Anything that the trip
	// committed stays committed. A transaction that is still open is aborted, as the client would
	// expect after an error.
	Lose
	// LoseAtSync is Lose, but everything except ReadyForQuery reaches the
	// client before Fault.Code does.
	LoseAtSync
	// DropBefore breaks the connection; nothing is forwarded.
	DropBefore
	// DropAfter executes the trip and breaks the connection without a reply.
	DropAfter
	// DropMidRow executes the trip and breaks the connection halfway through the reply's first
	// DataRow. If the reply has no DataRow, it does so halfway through the first message.
	DropMidRow
	// Late executes the trip only after the client has disconnected, and drops the client's later
	// messages. It then closes the database connection, which rolls back an open transaction.
	// Proxy.Late waits until this has happened.
	Late
	// Twice forwards the trip and its reply, then repeats the trip in the same session and discards
	// that reply. The client's next trip and Proxy.Late wait for the repeat. If it fails inside a
	// transaction, the transaction is aborted without the client's knowledge.
	Twice
	// TwiceLate forwards the trip and its reply. Proxy.Redeliver repeats it on a new connection.
	TwiceLate
	// Hold waits for Proxy.Release and then passes the trip, even when the
	// client has given up meanwhile.
	Hold
)

var kindNames = [...]string{
	Pass: "pass", Refuse: "refuse", RefuseAtSync: "refuse at sync", Lose: "lose", LoseAtSync: "lose at sync",
	DropBefore: "drop before", DropAfter: "drop after", DropMidRow: "drop mid-row",
	Late: "late", Twice: "twice", TwiceLate: "twice late", Hold: "hold",
}

// String returns the kind's name.
func (k Kind) String() string {
	if k < 0 || int(k) >= len(kindNames) {
		return fmt.Sprintf("kind %d", int(k))
	}
	return kindNames[k]
}

// Fault is the fault to inject into one trip. The zero value injects none. An unknown kind breaks
// the connection.
type Fault struct {
	Kind Kind
	// Code is the SQLSTATE for the Refuse and Lose kinds. The default is XX000. Class 57P is FATAL,
	// as on a real server: the connection closes without ReadyForQuery, and an open transaction
	// rolls back.
	Code string
	// Message is the error's text. The default states that the error was injected.
	Message string
}

// String returns a name for a subtest, such as "lose 40003".
func (f Fault) String() string {
	if f.Code == "" {
		return f.Kind.String()
	}
	return f.Kind.String() + " " + f.Code
}

// fatal reports whether the code is in class 57P, such as a shutdown, which closes the connection.
func (f Fault) fatal() bool { return strings.HasPrefix(f.Code, "57P") }

func (f Fault) response() *pgproto3.ErrorResponse {
	code, message, severity := cmp.Or(f.Code, "XX000"), f.Message, "ERROR"
	if message == "" {
		message = "injected fault: " + f.Kind.String()
		if code == "40001" {
			// CockroachDB clients match this prefix.
			message = "restart transaction: " + message
		}
	}
	if f.fatal() {
		severity = "FATAL"
	}
	return &pgproto3.ErrorResponse{Severity: severity, SeverityUnlocalized: severity, Code: code, Message: message}
}

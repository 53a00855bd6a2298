package mitm

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"
)

// reply collects the PostgreSQL protocol messages that the database sends in one round trip, up to
// ReadyForQuery. The lock of the proxy session guards it until its done channel is closed. After
// that it is immutable.
type reply struct {
	stream    bool    // relay messages to the client as they arrive
	replay    bool    // the proxy is repeating a request, COPY data included, so ignore CopyInResponse
	frames    []frame // buffered messages, unless stream is set
	bytes     int     // total size of frames
	confirmed int     // number of ParseComplete and CloseComplete messages
	failed    bool    // an ErrorResponse arrived
	status    byte    // transaction status from ReadyForQuery
	err       error   // set if the connection failed before ReadyForQuery

	copyIn chan struct{} // signals that the database is waiting for COPY data
	done   chan struct{}
}

// add records a message and reports whether to relay it to the client now.
func (r *reply) add(f frame) (toClient bool, err error) {
	switch f.kind() {
	case toClientParameterStatus, toClientNotification:
		// These messages are asynchronous, and not part of the reply.
		return true, nil
	case toClientCopyIn:
		if r.replay {
			return false, nil
		}
		select {
		case r.copyIn <- struct{}{}:
		default:
		}
		return true, nil // the client waits for this before it sends data
	case toClientParseComplete, toClientCloseComplete:
		r.confirmed++
	case toClientError:
		r.failed = true
	case toClientReady:
		if len(f.body()) != 1 {
			return false, errors.New("ReadyForQuery without a status")
		}
		r.status = f.body()[0]
	}
	if r.stream {
		return true, nil
	}
	if r.bytes += len(f); r.bytes > replyBytesMax {
		return false, errTooLarge
	}
	r.frames = append(r.frames, f)
	return false, nil
}

func (r *reply) all() []byte { return slices.Concat(r.frames...) }

func (r *reply) untilReady() []byte {
	return slices.Concat(r.frames[:max(0, len(r.frames)-1)]...)
}

// untilMidRow returns the reply up to the middle of its first DataRow, or else of its first message.
func (r *reply) untilMidRow() []byte {
	at := slices.IndexFunc(r.frames, func(f frame) bool { return f.kind() == toClientDataRow })
	at = max(0, at)
	if at >= len(r.frames) {
		return nil
	}
	half := r.frames[at][:len(r.frames[at])/2]
	return append(slices.Concat(r.frames[:at]...), half...)
}

// withError returns the reply with the given error in place of the one that the proxy provoked to
// abort the transaction. Real errors are kept.
func (r *reply) withError(injected *pgproto3.ErrorResponse) []byte {
	var out []byte
	for _, f := range r.frames {
		var e pgproto3.ErrorResponse
		if f.kind() == toClientError && e.Decode(f.body()) == nil && causedByAbort(&e) {
			f = encode(injected)
		}
		out = append(out, f...)
	}
	return out
}

// noSuchStatement names a prepared statement that does not exist. The proxy binds it to make a
// transaction fail. Unlike sending invalid SQL, this preserves the client's unnamed statement and
// portal.
const noSuchStatement = "refused by the man in the middle"

func abort() []byte {
	return encode(&pgproto3.Bind{DestinationPortal: noSuchStatement, PreparedStatement: noSuchStatement}, &pgproto3.Sync{})
}

func causedByAbort(e *pgproto3.ErrorResponse) bool {
	return e.Code == "26000" && e.Message == `prepared statement "`+noSuchStatement+`" does not exist`
}

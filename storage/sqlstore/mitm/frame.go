package mitm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// Buffer limits per connection.
const (
	frameBytesMax   = 64 << 20
	startupBytesMax = 10_000 // the same limit as PostgreSQL's
	tripBytesMax    = 64 << 20
	replyBytesMax   = 64 << 20
)

// The PostgreSQL message types that the proxy handles. A letter's meaning depends on the direction.
const (
	toServerBind         = 'B'
	toServerClose        = 'C'
	toServerCopyData     = 'd'
	toServerCopyDone     = 'c'
	toServerCopyFail     = 'f'
	toServerExecute      = 'E'
	toServerFlush        = 'H'
	toServerFunctionCall = 'F'
	toServerParse        = 'P'
	toServerQuery        = 'Q'
	toServerSync         = 'S'
	toServerTerminate    = 'X'

	toClientAuthentication  = 'R'
	toClientCloseComplete   = '3'
	toClientCopyIn          = 'G'
	toClientDataRow         = 'D'
	toClientError           = 'E'
	toClientNotification    = 'A'
	toClientParameterStatus = 'S'
	toClientParseComplete   = '1'
	toClientReady           = 'Z'
)

// frame is one raw protocol message, including its type and length.
type frame []byte

func (f frame) kind() byte   { return f[0] }
func (f frame) body() []byte { return f[frameHeadBytes:] }

const frameHeadBytes = 5

func readFrame(r *bufio.Reader) (frame, error) {
	head, err := r.Peek(frameHeadBytes)
	if err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n < 4 || n > frameBytesMax {
		return nil, fmt.Errorf("a message of type %q claims %d bytes", head[0], n)
	}
	f := make(frame, 1+int(n))
	if _, err := io.ReadFull(r, f); err != nil {
		return nil, fmt.Errorf("read a message: %w", err)
	}
	return f, nil
}

type message interface {
	Encode(dst []byte) ([]byte, error)
}

// encode serializes the proxy's own messages. They are small, so an error is a bug.
func encode(messages ...message) []byte {
	var out []byte
	for _, m := range messages {
		var err error
		if out, err = m.Encode(out); err != nil {
			panic(fmt.Sprintf("mitm: encode %T: %v", m, err))
		}
	}
	return out
}

// Special request codes that a connection's first message can carry in place of the protocol
// version.
const (
	codeCancel = 80877102
	codeSSL    = 80877103
	codeGSSEnc = 80877104
)

// readStartup reads a connection's first message, which has no type byte. It returns the version or
// request code, and the message without its length.
func readStartup(r *bufio.Reader) (uint32, []byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n < 8 || n > startupBytesMax {
		return 0, nil, fmt.Errorf("the first message claims %d bytes", n)
	}
	body := make([]byte, n-4)
	if _, err := io.ReadFull(r, body); err != nil {
		return 0, nil, fmt.Errorf("read the first message: %w", err)
	}
	return binary.BigEndian.Uint32(body), body, nil
}

var errTooLarge = errors.New("more bytes than the proxy holds for one trip")

// Package streamsocket presents a WebSocket as a net.Conn, so that the server and the Go SDK can
// carry the frames of package api/stream in it. Each Write is one binary message, and Read ignores
// the boundaries between messages.
//
// Deadlines apply to the underlying connection. The library's own timeouts would cost a timer for
// each call, and would close a stream that the server still has to send a GoAway frame on.
package streamsocket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/coder/websocket"

	"github.com/warifu/warifu/api/stream"
)

// closeTimeout bounds the write of the closing message, which blocks if the peer does not read.
const closeTimeout = 50 * time.Millisecond

type socket struct {
	net.Conn
	ws      *websocket.Conn
	message io.Reader // nil between messages
}

func newSocket(conn net.Conn, ws *websocket.Conn) *socket {
	ws.SetReadLimit(-1) // no message is buffered, and the reader limits each frame
	return &socket{Conn: conn, ws: ws}
}

func (s *socket) Read(p []byte) (int, error) {
	for {
		if s.message == nil {
			kind, message, err := s.ws.Reader(context.Background())
			if err != nil {
				return 0, err
			}
			if kind != websocket.MessageBinary {
				return 0, fmt.Errorf("%w: a text message", stream.ErrMalformed)
			}
			s.message = message
		}
		n, err := s.message.Read(p)
		if errors.Is(err, io.EOF) {
			s.message, err = nil, nil
		}
		if n > 0 || err != nil {
			return n, err
		}
	}
}

func (s *socket) Write(p []byte) (int, error) {
	if err := s.ws.Write(context.Background(), websocket.MessageBinary, p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Close does not wait for the peer's closing message, because an idle Go client does not read.
func (s *socket) Close() error {
	now := time.Now()                                                                  //nolint:forbidigo // socket deadlines use the real clock
	_ = errors.Join(s.SetReadDeadline(now), s.SetWriteDeadline(now.Add(closeTimeout))) // fails only on a closed connection
	_ = s.ws.Close(websocket.StatusNormalClosure, "")                                  // reports the read that timed out
	return nil
}

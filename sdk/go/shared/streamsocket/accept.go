package streamsocket

import (
	"bufio"
	"errors"
	"net"
	"net/http"

	"github.com/coder/websocket"

	"github.com/warifu/warifu/api/stream"
)

var errSubprotocol = errors.New("a stream needs the WebSocket subprotocol " + stream.Subprotocol)

// Accept upgrades a request, or responds with an error. It refuses a request whose Origin header
// names another host.
func Accept(w http.ResponseWriter, r *http.Request) (net.Conn, error) {
	h := &hijacker{ResponseWriter: w}
	ws, err := websocket.Accept(h, r, &websocket.AcceptOptions{Subprotocols: []string{stream.Subprotocol}})
	if err != nil {
		return nil, err
	}
	s := newSocket(h.conn, ws)
	if ws.Subprotocol() == "" {
		return nil, errors.Join(errSubprotocol, s.Close())
	}
	return s, nil
}

// hijacker keeps the connection that the library takes over.
type hijacker struct {
	http.ResponseWriter
	conn net.Conn
}

func (h *hijacker) Hijack() (conn net.Conn, buffers *bufio.ReadWriter, err error) {
	h.conn, buffers, err = http.NewResponseController(h.ResponseWriter).Hijack()
	return h.conn, buffers, err
}

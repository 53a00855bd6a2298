package streamsocket

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"

	"github.com/coder/websocket"

	"github.com/warifu/warifu/api/stream"
)

var errNoConnection = errors.New("the HTTP transport does not expose its connection")

// Dial opens a WebSocket with an HTTP/1.1 transport, and follows no redirect. If a Write of the
// result fails, it reports how many bytes may have reached the server.
func Dial(ctx context.Context, url string, transport http.RoundTripper) (net.Conn, error) {
	var conn net.Conn
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { conn = i.Conn }})
	upgrade := &upgrader{RoundTripper: transport}
	ws, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{ //nolint:bodyclose // the library closes it
		Subprotocols: []string{stream.Subprotocol},
		HTTPClient: &http.Client{
			Transport:     upgrade,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	})
	if err != nil {
		return nil, err
	}
	if conn == nil {
		return nil, errors.Join(errNoConnection, ws.CloseNow())
	}
	return &clientSocket{newSocket(conn, ws), &upgrade.body}, nil
}

// upgrader puts a cork between the library and the upgraded connection.
type upgrader struct {
	http.RoundTripper
	body cork
}

func (u *upgrader) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := u.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if body, upgraded := response.Body.(io.ReadWriteCloser); upgraded {
		u.body.ReadWriteCloser, response.Body = body, &u.body
	}
	return response, nil
}

// cork collects a message, which the library would write in parts of 4 KiB.
type cork struct {
	io.ReadWriteCloser
	holding bool
	held    []byte
}

func (c *cork) Write(p []byte) (int, error) {
	if !c.holding {
		return c.ReadWriteCloser.Write(p)
	}
	c.held = append(c.held, p...)
	return len(p), nil
}

// clientSocket is not safe for concurrent use.
type clientSocket struct {
	*socket
	cork *cork
}

func (s *clientSocket) Write(p []byte) (int, error) {
	c := s.cork
	c.holding, c.held = true, c.held[:0]
	_, err := s.socket.Write(p)
	if c.holding = false; err != nil {
		return 0, err
	}
	n, err := c.Write(c.held)
	headerBytes := len(c.held) - len(p)
	return max(n-headerBytes, 0), err
}

package streams

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
)

const readBufferBytes = 16 << 10

// errDeclined means that streams reach the server, but it accepts none now.
var errDeclined = errors.New("the server declined the stream")

// dialer opens streams.
type dialer struct {
	url  string
	http *http.Transport
}

func newDialer(baseURL string, base *http.Transport) *dialer {
	t := base.Clone()
	t.MaxIdleConnsPerHost = -1 // a refused upgrade leaves no connection behind
	t.WriteBufferSize, t.ReadBufferSize = 0, 0
	t.Protocols = &http.Protocols{}
	t.Protocols.SetHTTP1(true) // HTTP/2 has no upgrades
	if t.TLSClientConfig != nil {
		t.TLSClientConfig.NextProtos = nil
	}
	return &dialer{url: strings.TrimRight(baseURL, "/") + stream.Path, http: t}
}

func (d *dialer) dial(ctx context.Context) (*conn, error) {
	socket, err := streamsocket.Dial(ctx, d.url, d.http)
	if err != nil {
		return nil, err
	}
	c := &conn{socket: socket, in: bufio.NewReaderSize(socket, readBufferBytes)}
	if err := c.awaitGreeting(ctx); err != nil {
		c.close()
		return nil, err
	}
	c.used = time.Now()
	return c, nil
}

// awaitGreeting reads the server's first frame, which also proves that its frames pass any proxy.
func (c *conn) awaitGreeting(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = c.socket.SetDeadline(time.Now()) }) // fails only on a closed socket
	kind, _, err := stream.ReadPrefix(c.in, 0)
	switch {
	case !stop():
		return fmt.Errorf("no frame from the server: %w", ctx.Err())
	case err != nil:
		return fmt.Errorf("no frame from the server: %w", err)
	case kind == stream.GoAway:
		return errDeclined
	case kind != stream.Ping:
		return stream.ErrMalformed
	}
	return nil
}

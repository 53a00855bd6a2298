package streams

import (
	"bufio"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
)

// The server has room for one more stream. The first socket gets a Ping frame, and the second GoAway.
func TestFullServerDeclinesAWebSocket(t *testing.T) {
	t.Parallel()
	s := New(Config{CallTimeout: idleTimeout, StartLifetime: func() func() bool { return func() bool { return false } }})
	for range streamsMax - 1 {
		c := &conn{}
		c.mu.socket, _ = net.Pipe()
		s.mu.open[c] = struct{}{}
	}
	front := httptest.NewServer(s.Handler(http.NotFoundHandler()))
	defer front.Close()
	defer s.Close()
	for _, want := range []stream.Kind{stream.Ping, stream.GoAway} {
		socket, err := streamsocket.Dial(t.Context(), front.URL+stream.Path, front.Client().Transport)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = socket.Close() })
		if kind, _, err := stream.ReadPrefix(bufio.NewReader(socket), 0); kind != want {
			t.Errorf("first frame %d (%v), want %d", kind, err, want)
		}
	}
}

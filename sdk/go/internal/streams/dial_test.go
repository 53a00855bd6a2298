package streams

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
)

// A stream is a WebSocket upgrade, which needs HTTP/1.1. The client's other calls keep HTTP/2.
func TestDialUsesHTTP1OverTLS(t *testing.T) {
	t.Parallel()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/prefix"+stream.Path {
			return
		}
		socket, err := streamsocket.Accept(w, r)
		if err != nil {
			t.Errorf("upgrade over %s: %v", r.Proto, err)
			return
		}
		_, _ = socket.Write([]byte{byte(stream.Ping), 0, 0, 0, 0, '!'})
		_ = socket.Close()
	}))
	s.EnableHTTP2, s.TLS = true, &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	s.StartTLS()
	defer s.Close()
	base := s.Client().Transport.(*http.Transport)
	d := newDialer(s.URL+"/prefix/", base)

	c, err := d.dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	if b, err := c.in.ReadByte(); b != '!' {
		t.Errorf("read %q, %v; want the byte after the ping frame", b, err)
	}
	response, err := s.Client().Get(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if response.ProtoMajor != 2 {
		t.Errorf("the base transport now uses %s, want HTTP/2", response.Proto)
	}
}

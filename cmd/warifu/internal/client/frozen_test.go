package client

import (
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// freezableListener can silence the latest connection without closing it.
type freezableListener struct {
	net.Listener
	latest atomic.Pointer[freezableConn]
}

func (l *freezableListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	l.latest.Store(&freezableConn{Conn: c})
	return l.latest.Load(), err
}

type freezableConn struct {
	net.Conn
	frozen atomic.Bool
}

func (c *freezableConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.frozen.Load() {
			return n, err
		}
	}
}

func TestCallReconnectsWhenItsHTTP2ConnectionFreezes(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 {
			t.Errorf("the request uses %s, want HTTP/2", r.Proto)
		}
		w.Header().Set("Content-Type", "application/proto")
	}))
	listener := &freezableListener{Listener: server.Listener}
	server.Listener, server.EnableHTTP2 = listener, true
	server.StartTLS()
	defer server.Close()

	var f Flags
	f.Bind(&system.System{Now: time.Now, Environ: []string{"WARIFU_API_KEY=key", "HOME=" + t.TempDir()}}, &cobra.Command{})
	f.URL, f.Timeout, f.tlsFiles.CA = server.URL, time.Second, filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(f.tlsFiles.CA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	claims, err := f.Claims()
	if err != nil {
		t.Fatal(err)
	}
	// The second call starts on the connection that was frozen after the first.
	for range 2 {
		if _, err := Call(t.Context(), &f, claims.GetPolicy, &warifuv1.GetPolicyRequest{}); err != nil {
			t.Fatal(err)
		}
		listener.latest.Load().frozen.Store(true)
	}
}

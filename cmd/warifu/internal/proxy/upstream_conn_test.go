package proxy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/sdk/go/warifutest"
)

// wrapConns passes each new upstream connection through wrap.
func wrapConns(c *Config, wrap func(net.Conn) net.Conn) {
	dial := c.Dial
	c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		return wrap(conn), err
	}
}

func TestConnectionClosedBeforeTheFirstByteReleasesTheKey(t *testing.T) {
	t.Parallel()
	var dials atomic.Int32
	closeFirst := func(conn net.Conn) net.Conn {
		if dials.Add(1) == 1 {
			_ = conn.Close()
		}
		return conn
	}
	runOnVirtualTime(t, warifutest.Policy{}, func(c *Config) { wrapConns(c, closeFirst) }, respondOK, func(r *virtualFixture) {
		// The last argument counts the requests that have reached the service.
		r.wantResponseAndRuns(r.pay(), "502 upstream-unreachable", 0)
		r.wantResponseAndRuns(r.pay(), "200 ok", 1)
	})
}

// recycledConn leads to a worker that exits after one request, just as the next one is sent.
type recycledConn struct {
	net.Conn
	used bool
}

func (c *recycledConn) Write(p []byte) (int, error) {
	if c.used {
		return len(p), c.Close()
	}
	c.used = true
	return c.Conn.Write(p)
}

func TestFreshConnectionsSurviveRecycledWorkers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fresh bool // whether the proxy opens a new connection for the request
		want  string
		runs  int32
	}{{fresh: false, want: "503 outcome-unknown", runs: 1}, {fresh: true, want: "200 ", runs: 2}} {
		runOnVirtualTime(t, warifutest.Policy{}, func(config *Config) {
			config.FreshConnections = c.fresh
			wrapConns(config, func(conn net.Conn) net.Conn { return &recycledConn{Conn: conn} })
		}, func(http.ResponseWriter, *http.Request) {}, func(r *virtualFixture) {
			r.wantResponseAndRuns(r.send("GET /warm", ""), "200 ", 1)
			r.wantResponseAndRuns(r.pay(), c.want, c.runs)
		})
	}
}

func TestTLSConnectionLostAfterSendingIsNotReportedAsUnsent(t *testing.T) {
	t.Parallel()
	app := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer app.Close()
	r := newProxyFixture(t, fixtureOptions{}, respondOK)
	f := r.handler.forward
	f.transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
	f.transport.TLSClientConfig.RootCAs.AddCert(app.Certificate())
	request, err := http.NewRequest(http.MethodPost, app.URL, nil)
	must(t, err)
	if _, err := f.RoundTrip(request); err == nil || errors.Is(err, errNotSent) { //nolint:bodyclose // there is no response
		t.Errorf("error = %v, want one other than errNotSent, because the request ran", err)
	}
}

package resilience_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/api/stream"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
	"github.com/warifu/warifu/sdk/go/warifutest"
	"github.com/warifu/warifu/storage/storagetest"
)

// frozenPool is how many idle connections the client has when the server freezes.
const frozenPool = 8

// frozenTimeout is the time for one try. It must allow frozenPool TLS handshakes, which are slow
// under the race detector.
var frozenTimeout = func() time.Duration {
	if storagetest.RaceDetector {
		return 8 * time.Second
	}
	return time.Second
}()

// balancer simulates a TCP balancer. Connections to a frozen server stay open and
// silent, and later connections reach a healthy one.
type balancer struct {
	net.Listener
	front    *httptest.Server
	apiKey   string
	accepted atomic.Int64
	frozen   atomic.Int64 // connections up to this number are silent
	hung     atomic.Int64 // silent connections on which the client has sent something
	lookups  atomic.Int64
	gathered chan struct{} // closed once frozenPool lookups have arrived
}

func newBalancer(t *testing.T, protocol string) *balancer {
	t.Helper()
	server := warifutest.NewServer(t)
	target, err := url.Parse(server.Listen())
	if err != nil {
		t.Fatal(err)
	}
	b, proxy := &balancer{apiKey: server.APIKey, gathered: make(chan struct{})}, httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, proxy.ErrorLog = &http.Transport{DisableKeepAlives: true}, log.New(io.Discard, "", 0)
	b.front = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == stream.Path {
			b.freezeOnStream(w, r)
			return
		}
		w.Header().Set(stream.OfferHeader, stream.Protocol)
		w.Header().Set(stream.SubprotocolHeader, stream.Subprotocol)
		if strings.HasSuffix(r.URL.Path, "/Lookup") {
			if b.lookups.Add(1) == frozenPool {
				close(b.gathered)
			}
			select {
			case <-b.gathered:
			case <-t.Context().Done(): // a failed test must not block front.Close
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	b.Listener, b.front.Listener = b.front.Listener, b
	b.front.Config.ErrorLog, b.front.TLS = proxy.ErrorLog, &tls.Config{NextProtos: []string{protocol, "http/1.1"}}
	b.front.EnableHTTP2 = protocol == "h2"
	b.front.StartTLS()
	t.Cleanup(b.front.Close)
	return b
}

func (b *balancer) Accept() (net.Conn, error) {
	c, err := b.Listener.Accept()
	return &balancedConn{Conn: c, balancer: b, number: b.accepted.Add(1)}, err
}

func (b *balancer) freeze() { b.frozen.Store(b.accepted.Load()) }

type balancedConn struct {
	net.Conn
	balancer *balancer
	number   int64
	hung     sync.Once
}

func (c *balancedConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || c.number > c.balancer.frozen.Load() {
			return n, err
		}
		c.hung.Do(func() { c.balancer.hung.Add(1) })
	}
}

// wrapper hides a transport's type and its pool, as tracing libraries do.
type wrapper struct{ http.RoundTripper }

// client must be called before t.Parallel: the SDK's own transport takes its TLS
// roots from http.DefaultTransport.
func (b *balancer) client(t *testing.T, customHTTPClient bool, more ...warifu.Option) *warifu.Client {
	t.Helper()
	transport := b.front.Client().Transport.(*http.Transport)
	transport.MaxIdleConnsPerHost = 2 * frozenPool
	opts := []warifu.Option{
		warifu.WithAPIKey(b.apiKey), warifu.WithTimeout(frozenTimeout), warifu.WithRetry(warifu.RetryPolicy{Tries: 2}),
	}
	if customHTTPClient {
		opts = append(opts, warifu.WithHTTPClient(&http.Client{Transport: wrapper{transport}}))
	}
	defer func(original http.RoundTripper) { http.DefaultTransport = original }(http.DefaultTransport)
	http.DefaultTransport = transport
	c, err := warifu.New(b.front.URL, append(opts, more...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// fillPool leaves the client with frozenPool idle connections under HTTP/1.1.
func (b *balancer) fillPool(t *testing.T, c *warifu.Client) {
	t.Helper()
	var wg sync.WaitGroup
	for range frozenPool {
		wg.Go(func() {
			if _, err := c.Lookup(t.Context(), consumer, "held"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

// freezeOnStream accepts an upgrade and freezes at the stream's first call.
func (b *balancer) freezeOnStream(w http.ResponseWriter, r *http.Request) {
	conn, err := streamsocket.Accept(w, r)
	if err != nil {
		return
	}
	_, _ = conn.Write([]byte{byte(stream.Ping), 0, 0, 0, 0})
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		b.freeze()
	}
	_, _ = io.Copy(io.Discard, conn)
	_ = conn.Close()
}

func mustClaim(t *testing.T, c *warifu.Client, id string) warifu.Claim {
	t.Helper()
	claim, err := c.Claim(t.Context(), event(id))
	if err != nil {
		t.Fatal(err)
	}
	return claim
}

// The clients have two tries, so a frozen server may cost only one.
//
// Not parallel, because it replaces http.DefaultTransport.
func TestFrozenServerCostsOneTry(t *testing.T) {
	for name, tt := range map[string]struct {
		protocol         string
		customHTTPClient bool // the caller supplies the HTTP client
		stream           bool // the server freezes when the client starts to use its stream
		handshake        bool // the server is frozen before the first TLS handshake
		waiting          bool // a long poll is open
	}{
		"HTTP2":                    {protocol: "h2"},
		"HTTP2, supplied":          {protocol: "h2", customHTTPClient: true},
		"pool":                     {protocol: "http/1.1"},
		"pool, supplied":           {protocol: "http/1.1", customHTTPClient: true},
		"stream beside HTTP2":      {protocol: "h2", stream: true},
		"stream beside busy HTTP2": {protocol: "h2", stream: true, waiting: true},
		"stream beside the pool":   {protocol: "http/1.1", stream: true},
		"handshake":                {protocol: "h2", handshake: true},
		"handshake, supplied":      {protocol: "h2", handshake: true, customHTTPClient: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBalancer(t, tt.protocol)
			c := b.client(t, tt.customHTTPClient)
			t.Parallel()
			if tt.handshake {
				b.frozen.Store(2) // the claim's connection and the policy's
				mustClaim(t, c, "first")
				return
			}
			held := mustClaim(t, c, "held")
			b.fillPool(t, c)
			if tt.waiting { // a connection with an open request is not idle
				ctx, cancel := context.WithCancel(t.Context())
				var waiting sync.WaitGroup
				defer waiting.Wait()
				defer cancel()
				waiting.Go(func() { _, _ = c.Claim(ctx, event("held"), warifu.WithWait(20*time.Second)) })
			}
			if !tt.stream {
				b.freeze()
			}
			// With a stream, claim until the client opens one, which freezes the server.
			for n := 0; b.frozen.Load() == 0; n++ {
				if mustClaim(t, c, "busy"); n == 10_000 {
					t.Fatal("the client opened no stream")
				}
			}
			// The first try hangs, so this succeeds only if the second uses a new connection.
			if err := c.Complete(t.Context(), held.Grant, warifu.Completion{}); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// Canceling a long poll is not a sign of a frozen server.
//
// Not parallel, because it replaces http.DefaultTransport.
func TestAbandonedWaitKeepsItsConnection(t *testing.T) {
	b := newBalancer(t, "h2")
	c := b.client(t, true)
	t.Parallel()
	if _, err := c.Policy(t.Context(), consumer); err != nil {
		t.Fatal(err)
	}
	mustClaim(t, c, "held")
	before := b.accepted.Load()
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(frozenTimeout, cancel).Stop()
	if _, err := c.Claim(ctx, event("held"), warifu.WithWait(20*time.Second)); !errors.Is(err, context.Canceled) {
		t.Fatalf("Claim = %v, want context.Canceled", err)
	}
	mustClaim(t, c, "next")
	if got := b.accepted.Load(); got != before {
		t.Errorf("%d connections, want %d", got, before)
	}
}

// A renewal is urgent, so it skips connections that have been idle for a few seconds.
// They may lead to a frozen server.
//
// Not parallel, because it replaces http.DefaultTransport.
func TestRenewalAvoidsAConnectionThatWasIdle(t *testing.T) {
	b := newBalancer(t, "http/1.1")
	c := b.client(t, false)
	t.Parallel()
	// A policy request beside the claim could leave a spare connection, which becomes idle only after the freeze.
	if _, err := c.Policy(t.Context(), consumer); err != nil {
		t.Fatal(err)
	}
	held := mustClaim(t, c, "held")
	b.fillPool(t, c)
	b.freeze()
	time.Sleep(4 * time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), frozenTimeout) // no time for a second try
	defer cancel()
	if _, err := c.Extend(ctx, held.Grant, time.Minute); err != nil {
		t.Fatal(err)
	}
}

// A renewal that gets no prompt response is sent again in parallel. With one try and a
// frozen pool, it succeeds only if that second request opens a new connection.
//
// Not parallel, because it replaces http.DefaultTransport.
func TestHedgedRenewalHasItsOwnConnection(t *testing.T) {
	for _, protocol := range []string{"h2", "http/1.1"} {
		for _, supplied := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, supplied=%t", strings.TrimSuffix(protocol, "/1.1"), supplied), func(t *testing.T) {
				b := newBalancer(t, protocol)
				opts := []warifu.Option{warifu.WithTimeout(20 * time.Second), warifu.WithRetry(warifu.RetryPolicy{Tries: 1})}
				if supplied {
					opts = append(opts, warifu.WithHTTPClient(b.front.Client()))
				}
				c := b.client(t, false, opts...)
				t.Parallel()
				if _, err := c.Policy(t.Context(), consumer); err != nil { // so that no policy request meets the freeze
					t.Fatal(err)
				}
				held := mustClaim(t, c, "held")
				b.fillPool(t, c)
				b.freeze()
				if _, err := c.Extend(t.Context(), held.Grant, time.Minute); err != nil || b.hung.Load() > 1 {
					t.Fatalf("got %v after %d frozen connections, want a renewal after 1", err, b.hung.Load())
				}

				if protocol == "h2" {
					return // its only connection has lost data
				}
				// On a slow path, new handshakes would make every later call slower still.
				b.frozen.Store(0)
				reused := false
				ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { reused = info.Reused }})
				if _, err := c.Lookup(ctx, consumer, "held"); err != nil || !reused {
					t.Errorf("got %v and reused=%t, want an idle connection reused", err, reused)
				}
			})
		}
	}
}

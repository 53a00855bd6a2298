package server_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage"
)

// newAgingFixture serves on a socket and counts the connections that it accepts.
func newAgingFixture(t *testing.T, age time.Duration) (*streamFixture, *atomic.Int64) {
	t.Helper()
	r := &streamFixture{testServer: newTestServer(t, func(c *server.Config) { c.ConnectionAgeMax = age })}
	s := httptest.NewUnstartedServer(nil)
	s.Config = server.NewHTTPServer(r.server.Handler())
	var accepted atomic.Int64
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			accepted.Add(1)
		}
	}
	s.Start()
	t.Cleanup(s.Close)
	r.url = s.URL
	return r, &accepted
}

func (r *streamFixture) httpSDK(protocol string) *warifu.Client {
	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.Protocols.SetHTTP1(protocol == "HTTP1")
	transport.Protocols.SetUnencryptedHTTP2(protocol == "HTTP2")
	r.t.Cleanup(transport.CloseIdleConnections)
	return r.sdkClient(r.url, warifu.WithHTTPClient(&http.Client{Transport: transport}))
}

// doWhileAging runs concurrent events while every connection expires several times.
func (r *streamFixture) doWhileAging(c *warifu.Client, age time.Duration) {
	body := []byte(strings.Repeat("x", 30<<10))
	events := 12
	if os.Getenv("WARIFU_SOAK") != "" {
		events = 40
	}
	var callers sync.WaitGroup
	for n := range 8 {
		callers.Go(func() {
			for i := range events {
				if n == 0 && i%4 == 0 {
					r.clock.Advance(age)
				}
				r.runAndReplay(c, body)
			}
		})
	}
	callers.Wait()
}

func TestOldConnectionsEndWithoutErrors(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			r, accepted := newAgingFixture(t, time.Second)
			c := r.httpSDK(protocol)
			const ages = 5
			for range ages {
				r.runAndReplay(c, nil)
				r.clock.Advance(time.Second)
			}
			if n := accepted.Load(); n < ages {
				t.Errorf("%d connections in %d lifetimes, want one or more per lifetime", n, ages)
			}
			r.doWhileAging(c, time.Second)
		})
	}
}

func TestOldStreamsEndWithoutErrors(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true, func(c *server.Config) { c.ConnectionAgeMax = time.Second })
	c := r.sdkClient(r.url)
	r.warmUpStream(c)
	before := r.batches.Load() // counts HTTP batch calls, which the client uses when it has no stream
	for range 3 {              // a stream that was still opening starts its lifetime later
		r.clock.Advance(time.Second)
		r.runAndReplay(c, nil)
	}
	if r.batches.Load() == before {
		t.Error("an expired stream carried the calls")
	}
	r.warmUpStream(c)
	r.doWhileAging(c, time.Second)
}

func TestDrainingOrStorelessServerClosesConnectionsEarly(t *testing.T) {
	t.Parallel()
	for name, impair := range map[string]func(*testServer){
		"draining": func(r *testServer) { r.server.Drain() },
		"store down": func(r *testServer) {
			r.injectFaults(failEveryCall(storage.ErrUnavailable))
			poll.Eventually(r.t, "the circuit breaker to open", func() bool {
				r.clock.Advance(100 * time.Millisecond)
				_, err := r.client("shop").Claim(r.t.Context(), claimRequest("event", attemptA))
				return err != nil && metricValue(r.t, r, "warifu_breaker_opened_total") > 0
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t, func(c *server.Config) { c.ConnectionAgeMax = time.Hour })
			impair(r)
			if young, old := r.endsAfter(time.Second/2, ""), r.endsAfter(2*time.Second, ""); young || !old {
				t.Errorf("closed after 0.5 s = %v and after 2 s = %v, want false and true", young, old)
			}
		})
	}
}

// endsAfter reports whether the server ends an HTTP/2 connection of the given age.
func (r *testServer) endsAfter(age time.Duration, userAgent string) bool {
	s := server.NewHTTPServer(r.server.Handler())
	request := httptest.NewRequestWithContext(s.ConnContext(r.t.Context(), nil), http.MethodGet, "/livez", nil)
	request.ProtoMajor = 2
	request.Header.Set("User-Agent", userAgent)
	s.Handler.ServeHTTP(httptest.NewRecorder(), request)
	r.clock.Advance(age)
	response := httptest.NewRecorder()
	s.Handler.ServeHTTP(response, request)
	return response.Header().Get("Connection") == "close"
}

// Each connection's lifetime is random, between half of the maximum and all of it, so that
// clients do not reconnect together.
func TestConnectionLifetimesAreSpread(t *testing.T) {
	t.Parallel()
	const connections = 64
	for name, tc := range map[string]struct {
		age, elapsed         time.Duration
		closedMin, closedMax int
		userAgent            string
	}{
		"before half":      {time.Minute, 29 * time.Second, 0, 0, ""},
		"three quarters":   {time.Minute, 45 * time.Second, 1, connections - 1, ""},
		"at the limit":     {time.Minute, time.Minute, connections, connections, ""},
		"no limit":         {0, time.Hour, 0, 0, ""},
		"Connect for Node": {time.Minute, time.Hour, 0, 0, "connect-es/2.3.0"}, // exempt, because that client fails on GOAWAY
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t, func(c *server.Config) { c.ConnectionAgeMax = tc.age })
			closed := 0
			for range connections {
				if r.endsAfter(tc.elapsed, tc.userAgent) {
					closed++
				}
			}
			if closed < tc.closedMin || closed > tc.closedMax {
				t.Errorf("%d connections ended, want %d-%d", closed, tc.closedMin, tc.closedMax)
			}
		})
	}
}

package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/coder/websocket"
	"google.golang.org/protobuf/proto"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/api/stream"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/storagetest"
)

// streamFixture is a server on a socket that counts what reaches it over HTTP. A busy SDK client
// upgrades to a stream, a long-lived connection that then carries its batch calls.
type streamFixture struct {
	*testServer
	url               string
	batches, upgrades atomic.Int64 // batch calls over plain HTTP, and upgrade requests
	events            atomic.Int64
	spareUpgrades     chan struct{} // if set, every upgrade but the first waits until it is closed

	socketsMu sync.Mutex
	upgraded  []net.Conn
}

// newStreamFixture starts a server with streams enabled or disabled.
func newStreamFixture(t *testing.T, enabled bool, opts ...option) *streamFixture {
	t.Helper()
	r := &streamFixture{testServer: newTestServer(t, append(opts, func(c *server.Config) { c.Streams = enabled })...)}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if stream.Carries(req.URL.Path) {
			r.batches.Add(1)
		} else if req.URL.Path == stream.Path && r.upgrades.Add(1) > 1 && r.spareUpgrades != nil {
			<-r.spareUpgrades
		}
		r.server.Handler().ServeHTTP(w, req)
	}))
	s.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateHijacked {
			r.socketsMu.Lock()
			defer r.socketsMu.Unlock()
			r.upgraded = append(r.upgraded, c)
		}
	}
	s.Start()
	t.Cleanup(s.Close)
	r.url = s.URL
	return r
}

// sdkClient returns a client that does not retry, so that every failure shows.
func (r *streamFixture) sdkClient(address string, opts ...warifu.Option) *warifu.Client {
	r.t.Helper()
	c, err := warifu.New(address, append(opts, warifu.WithAPIKey(r.keys["shop"]), warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))...)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (r *streamFixture) nextEvent() warifu.Event {
	return warifu.Event{Consumer: "orders", ID: fmt.Sprint("event-", r.events.Add(1))}
}

// runAndReplay runs a new event, and checks that a second delivery replays its result.
func (r *streamFixture) runAndReplay(c *warifu.Client, body []byte) {
	r.t.Helper()
	e := r.nextEvent()
	for _, replay := range []bool{false, true} {
		got, err := c.Do(r.t.Context(), e, func(context.Context, warifu.Grant) (warifu.Completion, error) {
			return warifu.Completion{Body: body}, nil
		})
		if err != nil || got.Replayed != replay || !bytes.Equal(got.Body, body) {
			r.t.Errorf("%s: replayed %v, want %v; %d bytes; error %v", e.ID, got.Replayed, replay, len(got.Body), err)
		}
	}
}

// warmUpStream keeps the client busy until a whole event bypasses HTTP.
func (r *streamFixture) warmUpStream(c *warifu.Client) {
	r.t.Helper()
	for range 10_000 {
		before := r.batches.Load()
		if r.runAndReplay(c, nil); r.batches.Load() == before {
			return
		}
	}
	r.t.Fatal("the client never used a stream")
}

// warmUpOneStream leaves a new client with exactly one stream until release is called. Otherwise a
// second upgrade may be in flight, and the client may get that stream only after a test has cut it.
func (r *streamFixture) warmUpOneStream(c *warifu.Client) (release func()) {
	r.t.Helper()
	r.spareUpgrades = make(chan struct{})
	release = sync.OnceFunc(func() { close(r.spareUpgrades) })
	r.t.Cleanup(release)
	r.warmUpStream(c)
	return release
}

// cutStreams closes the server's end of every stream.
func (r *streamFixture) cutStreams() {
	r.socketsMu.Lock()
	defer r.socketsMu.Unlock()
	for _, socket := range r.upgraded {
		_ = socket.Close()
	}
}

func TestStreamsCarryConcurrentCallsAndLargeResults(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c := r.sdkClient(r.url)
	r.warmUpStream(c)
	var callers sync.WaitGroup
	for n := range 32 {
		callers.Go(func() {
			for range 5 {
				r.runAndReplay(c, bytes.Repeat([]byte{byte(n)}, n*1900))
			}
		})
	}
	callers.Wait()
}

// reverseProxy starts the standard library's proxy, on which Traefik and Caddy build.
func (r *streamFixture) reverseProxy(configure func(*httputil.ReverseProxy)) string {
	target, _ := url.Parse(r.url)
	p := &httputil.ReverseProxy{Rewrite: func(request *httputil.ProxyRequest) { request.SetURL(target) }}
	configure(p)
	proxy := httptest.NewServer(p)
	r.t.Cleanup(proxy.Close)
	return proxy.URL
}

func withoutResponseHeader(name string) func(*httputil.ReverseProxy) {
	return func(p *httputil.ReverseProxy) {
		p.ModifyResponse = func(response *http.Response) error {
			response.Header.Del(name)
			return nil
		}
	}
}

// warmUpStream fails the test unless the calls move to a stream.
func TestStreamsPassAnUnconfiguredProxy(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	r.warmUpStream(r.sdkClient(r.reverseProxy(func(*httputil.ReverseProxy) {})))
}

func TestClientsStayOnHTTPWhereStreamsAreUnavailable(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name     string
		enabled  bool
		proxy    func(*httputil.ReverseProxy)
		options  []warifu.Option
		upgrades int64
	}{
		{name: "server without streams"},
		{name: "own HTTP client", enabled: true, options: []warifu.Option{warifu.WithHTTPClient(&http.Client{})}},
		{name: "proxy without upgrades", enabled: true, upgrades: 1, proxy: func(p *httputil.ReverseProxy) {
			rewrite := p.Rewrite
			p.Rewrite = func(r *httputil.ProxyRequest) {
				rewrite(r)
				r.Out.Header.Del("Upgrade")
			}
		}},
		{name: "proxy that removes the offer", enabled: true, proxy: withoutResponseHeader(stream.OfferHeader)},
		{name: "server without WebSockets", enabled: true, proxy: withoutResponseHeader(stream.SubprotocolHeader)},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := newStreamFixture(t, tc.enabled)
			address := r.url
			if tc.proxy != nil {
				address = r.reverseProxy(tc.proxy)
			}
			c := r.sdkClient(address, tc.options...)
			for n := 0; n < 50 || n < 10_000 && r.upgrades.Load() < tc.upgrades; n++ {
				r.runAndReplay(c, nil)
			}
			for range 20 {
				r.runAndReplay(c, nil)
			}
			// Each event takes three calls: a claim, its completion, and the replay's claim.
			if got, want := r.batches.Load(), 3*r.events.Load(); got != want || r.upgrades.Load() != tc.upgrades {
				t.Errorf("%d of %d calls used HTTP; %d upgrade requests, want %d", got, want, r.upgrades.Load(), tc.upgrades)
			}
		})
	}
}

func TestDrainMovesStreamsToHTTPWithoutErrors(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c := r.sdkClient(r.url)
	r.warmUpStream(c)
	var callers sync.WaitGroup
	for n := range 8 {
		callers.Go(func() {
			for i := range 30 {
				if n == 0 && i == 10 {
					r.server.Drain()
				}
				r.runAndReplay(c, nil)
			}
		})
	}
	callers.Wait()
	before := r.batches.Load()
	if r.runAndReplay(c, nil); r.batches.Load() != before+3 {
		t.Errorf("%d of 3 calls used HTTP after the drain", r.batches.Load()-before)
	}
}

func TestStreamAuthenticatesEveryCall(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c := r.sdkClient(r.url)
	r.warmUpStream(c)
	empty, err := tenant.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	r.dir.Swap(empty)
	_, err = c.Claim(t.Context(), r.nextEvent())
	if e, ok := errors.AsType[*warifu.Error](err); !ok || !errors.Is(err, warifu.ErrUnauthenticated) || !e.NotApplied || e.RequestID == "" {
		t.Fatalf("claim with a deleted key = %#v, want unauthenticated, not applied, with a request ID", err)
	}
	r.dir.Swap(r.table)
	r.warmUpStream(c)
}

func TestLostStreamResponseIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]bool{"connection lost": true, "timeout": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newStreamFixture(t, true)
			c := r.sdkClient(r.url, warifu.WithTimeout(2*time.Second))
			r.warmUpOneStream(c)
			returned := make(chan struct{})
			r.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
				return storagetest.Fault{Then: func() {
					if cut {
						r.cutStreams()
					}
					<-returned
				}}
			})
			e, before := r.nextEvent(), r.batches.Load()
			_, err := c.Claim(t.Context(), e, warifu.WithAttemptID(attemptA))
			r.injectFaults(nil)
			close(returned)
			if !errors.Is(err, warifu.ErrOutcomeUnknown) || r.batches.Load() != before {
				t.Fatalf("first send: %d calls used HTTP, error %v; want 0 and ErrOutcomeUnknown", r.batches.Load()-before, err)
			}
			if got, err := c.Claim(t.Context(), e, warifu.WithAttemptID(attemptA)); err != nil || got.Decision != warifu.Granted {
				t.Fatalf("resend = %v, %v, want GRANTED", got.Decision, err)
			}
		})
	}
}

func TestStreamRejectsBadFrames(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	frame := func(kind stream.Kind, payload []byte) []byte {
		var b bytes.Buffer
		start := stream.BeginFrame(&b, kind)
		b.Write(payload)
		stream.EndFrame(&b, start)
		return b.Bytes()
	}
	header := func(procedure string) []byte {
		var h connect.Header
		h.Set("Authorization", "Bearer "+r.keys["shop"])
		return frame(stream.Header, stream.AppendHeader(nil, procedure, time.Minute, &h))
	}
	batch := header(warifuv1connect.ClaimServiceBatchClaimProcedure)
	single, _ := proto.Marshal(claimRequest("single", attemptA))
	for name, tc := range map[string]struct {
		sent [][]byte
		want connect.Code // 0: closed without a response
	}{
		"message first":     {sent: [][]byte{frame(stream.Message, nil)}},
		"truncated header":  {sent: [][]byte{frame(stream.Header, []byte{1, 200})}},
		"oversized header":  {sent: [][]byte{{byte(stream.Header), 0, 1, 0, 0}}},
		"oversized message": {sent: [][]byte{batch, {byte(stream.Message), 255, 255, 255, 255}}},
		"not protobuf":      {sent: [][]byte{batch, frame(stream.Message, []byte{255})}, want: connect.CodeInvalidArgument},
		"empty batch":       {sent: [][]byte{batch, frame(stream.Message, nil)}, want: connect.CodeInvalidArgument},
		"other method": {
			sent: [][]byte{header(warifuv1connect.ClaimServiceClaimProcedure), frame(stream.Message, single)}, want: connect.CodeUnimplemented,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openWebSocket(r)
			in := s.in
			if _, err := s.socket.Write(bytes.Join(tc.sent, nil)); err != nil {
				t.Fatal(err)
			}
			if tc.want != 0 {
				kind, size, _ := stream.ReadPrefix(in, 1<<10)
				payload, _ := stream.ReadPayload(in, size)
				if got, err := stream.UnmarshalError(payload); kind != stream.Error || err != nil || got.Code() != tc.want {
					t.Fatalf("frame %d: %v, %v; want %v", kind, got, err, tc.want)
				}
			}
			if _, err := in.ReadByte(); !errors.Is(err, io.EOF) && websocket.CloseStatus(err) != websocket.StatusNormalClosure {
				t.Errorf("the stream is still open: %v", err)
			}
		})
	}
}

func TestIdleStreamGetsGoAwayOnDrain(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	s := openWebSocket(r)
	r.server.Drain()
	s.expect("go away", "end")
}

package server_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/stream"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
)

// handshake returns the status of an upgrade request with the given header, and the WebSocket if there is one.
func handshake(t *testing.T, url string, header http.Header, subprotocols ...string) (*websocket.Conn, int) {
	t.Helper()
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	ws, response, err := websocket.Dial(t.Context(), url, &websocket.DialOptions{ //nolint:bodyclose // the library closes it
		HTTPClient: &http.Client{Transport: transport}, HTTPHeader: header, Subprotocols: subprotocols,
	})
	if response == nil {
		t.Fatal(err)
	}
	if ws != nil {
		t.Cleanup(func() { _ = ws.CloseNow() })
	}
	return ws, response.StatusCode
}

func TestWebSocketRefusesAForeignOrigin(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	for origin, want := range map[string]int{
		"":                     http.StatusSwitchingProtocols,
		r.url:                  http.StatusSwitchingProtocols,
		"https://shop.example": http.StatusForbidden,
		"http://127.0.0.1:1":   http.StatusForbidden,
		"null":                 http.StatusForbidden,
	} {
		if _, got := handshake(t, r.url+stream.Path, http.Header{"Origin": {origin}}, stream.Subprotocol); got != want {
			t.Errorf("origin %q: status %d, want %d", origin, got, want)
		}
	}
}

func TestWebSocketIsRefusedIfStreamsAreOff(t *testing.T) {
	t.Parallel()
	if _, got := handshake(t, newStreamFixture(t, false).url+stream.Path, nil, stream.Subprotocol); got != http.StatusNotFound {
		t.Errorf("status %d, want 404", got)
	}
}

func TestWebSocketWithAnotherSubprotocolGetsNoFrame(t *testing.T) {
	t.Parallel()
	ws, _ := handshake(t, newStreamFixture(t, true).url+stream.Path, nil, "warifu.stream.v2")
	if _, frame, err := ws.Read(t.Context()); err == nil {
		t.Errorf("got the frame %v, want the end of the stream", frame)
	}
}

func TestConsoleCookieDoesNotAuthorizeAStream(t *testing.T) {
	t.Parallel()
	b := &browser{testServer: newInstallation(t, withConsole, func(c *server.Config) { c.Streams = true }).testServer}
	b.signIn("shop")
	front := httptest.NewServer(b.server.Handler())
	t.Cleanup(front.Close)
	cookie := http.Header{"Cookie": {b.cookie.Name + "=" + b.cookie.Value}, "Connect-Protocol-Version": {"1"}}
	if _, got := handshake(t, front.URL+"/warifu/console/api"+stream.Path, cookie, stream.Subprotocol); got != http.StatusMethodNotAllowed {
		t.Errorf("upgrade in the console's API: status %d, want 405", got)
	}
	ws, _ := handshake(t, front.URL+"/warifu"+stream.Path, cookie, stream.Subprotocol)
	s := (&streamFixture{testServer: &testServer{t: t}}).newRawStream(websocket.NetConn(t.Context(), ws, websocket.MessageBinary)) // has no keys
	s.expect("ping")
	s.claim("a")
	s.expect("unauthenticated", "end")
}

// Such a proxy cannot add the key to the calls on a stream. runAndReplay fails the test if a call
// fails, before or after the client tries to upgrade.
func TestClientWorksBehindAProxyThatAddsItsKey(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c, err := warifu.New(r.reverseProxy(func(p *httputil.ReverseProxy) {
		rewrite := p.Rewrite
		p.Rewrite = func(request *httputil.ProxyRequest) {
			rewrite(request)
			request.Out.Header.Set("Authorization", "Bearer "+r.keys["shop"])
		}
	}), warifu.WithAPIKey("placeholder"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	poll.Eventually(t, "the client tries an upgrade", func() bool {
		for range 50 {
			r.runAndReplay(c, nil)
		}
		return r.upgrades.Load() > 0
	})
	for range 50 {
		r.runAndReplay(c, nil)
	}
}

// An HTTP error would count against the server in a balancer's passive health check.
func TestDrainingServerDeclinesAWebSocketWithAFrame(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	r.server.Drain()
	r.webSocket().expect("go away", "end")
}

func TestWebSocketWithoutAValidCallIsClosed(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(context.Context, *websocket.Conn) error{
		"nothing": func(context.Context, *websocket.Conn) error { return nil },
		"pings":   func(ctx context.Context, ws *websocket.Conn) error { return ws.Ping(ctx) },
		"empty messages": func(ctx context.Context, ws *websocket.Conn) error {
			return ws.Write(ctx, websocket.MessageBinary, nil)
		},
		"text": func(ctx context.Context, ws *websocket.Conn) error {
			return ws.Write(ctx, websocket.MessageText, []byte("{}"))
		},
		"an endless header": slowly([]byte{byte(stream.Header), 0, 0, 0x3f, 0}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newStreamFixture(t, true)
			ws, _ := handshake(t, r.url+stream.Path, nil, stream.Subprotocol)
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				for err := error(nil); err == nil; {
					_, _, err = ws.Read(t.Context())
				}
			}()
			defer func() { <-ended }()
			defer ws.CloseNow() //nolint:errcheck // ends the reader after a failure
			poll.Eventually(t, "the server closes the stream", func() bool {
				select {
				case <-ended:
					return true
				default:
					return send(t.Context(), ws) != nil
				}
			})
		})
	}
}

func TestActiveWebSocketOutlastsTheFirstCallTimeout(t *testing.T) {
	t.Parallel()
	s := openWebSocket(newStreamFixture(t, true))
	for range 8 {
		s.claim("a")
		s.expect("a")
		time.Sleep(500 * time.Millisecond) // the limit is 3 s, and the idle timeout 5 s
	}
}

// slowly sends the prefix, and then one byte at a time.
func slowly(prefix []byte) func(context.Context, *websocket.Conn) error {
	return func(ctx context.Context, ws *websocket.Conn) error {
		next := prefix
		prefix = []byte{0}
		time.Sleep(100 * time.Millisecond)
		return ws.Write(ctx, websocket.MessageBinary, next)
	}
}

func TestWebSocketWithUnreadResponsesIsClosed(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true, func(c *server.Config) { c.CallTimeout = time.Second })
	r.mustComplete("large", r.mustGrant(claimRequest("large", attemptA)), &warifuv1.Completion{
		Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: make([]byte, 60<<10),
	})
	s := openWebSocket(r)
	_ = s.socket.SetDeadline(time.Now().Add(time.Minute))
	const calls = 600 // their responses exceed the buffers of a loopback connection
	for range calls {
		s.send(&warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{claimRequest("large", attemptB)}})
	}
	poll.Eventually(t, "the server closes the stream", func() bool { return strings.Contains(scrape(t, r.testServer), "\nwarifu_streams_open 0\n") })
	responses := 0
	for frame := s.next(); frame != "end"; frame = s.next() {
		if frame == "large" {
			responses++
		}
	}
	if _, err := s.in.ReadByte(); responses >= calls || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%d responses and then %v, want fewer than %d and a closed stream", responses, err, calls)
	}
}

package idemhttp_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// forbiddenBody fails the test when it is read.
type forbiddenBody struct{ t *testing.T }

func (u forbiddenBody) Read([]byte) (int, error) {
	u.t.Error("the body was read")
	return 0, io.EOF
}

func TestBodyIsNotBufferedForRefusedOrKeylessRequests(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Optional = true })
	unread := func(r *http.Request) { r.Body, r.ContentLength = io.NopCloser(forbiddenBody{t}), -1 }
	passed := fixedResponseHandler(http.StatusAccepted, "")
	for _, c := range []struct {
		name   string
		edit   requestEdit
		status int
	}{
		{"a bad key", withKey(`"`), http.StatusBadRequest},
		{"unknown caller", withHeader("X-Account", ""), http.StatusForbidden},
		{"no key, and none needed", func(r *http.Request) { r.Header.Del(headerKey) }, http.StatusAccepted},
	} {
		if w := post(m.Wrap(passed), "/orders", "x", unread, c.edit); w.Code != c.status {
			t.Errorf("%s: response = %d %s, want %d", c.name, w.Code, w.Body, c.status)
		}
	}
	// The size limit does not apply to a request without a key.
	small := newMiddleware(t, completionLosingBackend(nil), func(c *idemhttp.Config) { c.Optional, c.RequestBytesMax = true, 1 })
	w := post(small.Wrap(createdHandler()), "/orders", "many", func(r *http.Request) { r.Header.Del(headerKey) })
	if w.Body.String() != "created many" {
		t.Errorf("keyless response = %d %s, want the handler's", w.Code, w.Body)
	}
}

// The fingerprint and the handler still get the whole body.
func TestPrincipalFunctionSeesAnEmptyBody(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
		c.Principal = func(r *http.Request) (string, error) {
			if body, err := io.ReadAll(r.Body); len(body) > 0 || err != nil {
				t.Errorf("Principal read %q, %v; want an empty body", body, err)
			}
			return "acme", nil
		}
	})
	chunked := func(r *http.Request) { r.ContentLength = -1 }
	h := createdHandler()
	if w := post(m.Wrap(h), "/orders", "x", chunked); w.Body.String() != "created x" {
		t.Errorf("response = %d %s, want created x", w.Code, w.Body)
	}
	wantProblem(t, post(m.Wrap(h), "/orders", "y", chunked), &keyReused)
}

// Adapters of other frameworks build requests like a client does, with a nil Body.
func TestRequestWithANilBodyIsServed(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, completionLosingBackend(nil), nil)
	none := func(r *http.Request) { r.Body = nil }
	wantStatus(t, post(m.Wrap(fixedResponseHandler(http.StatusAccepted, "")), "/orders", "", none), http.StatusAccepted)
}

// The server would reject these content types in a completion.
func TestResponseWithAnUnusualContentTypeIsStillReplayed(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	for i, kind := range []string{"text/plain\r\nSet-Cookie: a=b", "text/\x00", "text/\x7f", "text/\xff", strings.Repeat("t", 256), "text/é", "text/\u0085"} {
		h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", kind)
			_, _ = io.WriteString(w, "done")
		}}
		for n := range 2 {
			w := post(m.Wrap(h), fmt.Sprintf("/%d", i), "x")
			wantStatus(t, w, http.StatusOK)
			wantReplay(t, w, n > 0)
			if w.Header().Get("Content-Type") != kind {
				t.Errorf("Content-Type %q became %v", kind, w.Header())
			}
		}
		wantRuns(t, h, 1)
	}
}

// The backend's error matches ErrRejected, but it also reports that the commit failed.
func TestRejectionWhoseCommitFailedHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, completionLosingBackend(errors.New("commit failed")), nil)
	wantProblem(t, post(m.Wrap(fixedResponseHandler(http.StatusNotFound, "none")), "/orders", "x"), &outcomeUnknown)
}

func TestNestedWrapClaimsTheKeyOnce(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := createdHandler()
	twice := m.Wrap(m.Wrap(h))
	for n := range 2 {
		w := post(twice, "/orders", "x")
		wantReplay(t, w, n > 0)
		if w.Body.String() != "created x" {
			t.Errorf("response = %d %s, want created x", w.Code, w.Body)
		}
	}
	wantRuns(t, h, 1)
}

func TestResponseIsReplayedAfterAWarifuRestartOrCrash(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]func(*warifutest.Server){"restart": (*warifutest.Server).Restart, "crash": (*warifutest.Server).Crash} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, srv := newMiddlewareAndServer(t, nil)
			h := createdHandler()
			first := post(m.Wrap(h), "/orders", "x")
			restart(srv)
			second := post(newMiddleware(t, srv.Client(), nil).Wrap(h), "/orders", "x")
			wantReplay(t, second, true)
			if second.Code != first.Code || second.Body.String() != first.Body.String() {
				t.Errorf("replay = %d %s, want the first response", second.Code, second.Body)
			}
			// A restart while the handler runs does not lose its completion.
			during := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
				restart(srv)
				_, _ = io.WriteString(w, "through it")
			}}
			for n := range 2 {
				w := post(m.Wrap(during), "/during", "x")
				wantStatus(t, w, http.StatusOK)
				wantReplay(t, w, n > 0)
			}
			wantRuns(t, during, 1)
		})
	}
}

// serveOverHTTP2 runs h on an HTTP/2 server, and returns a function that sends it a request.
func serveOverHTTP2(t *testing.T, h http.Handler) func(body io.Reader, edits ...requestEdit) readResponse {
	t.Helper()
	srv := httptest.NewUnstartedServer(h)
	srv.EnableHTTP2 = true
	srv.Config.ErrorLog = discardLog
	srv.StartTLS()
	t.Cleanup(srv.Close)
	return func(body io.Reader, edits ...requestEdit) readResponse {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, srv.URL+"/orders", body)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-Account", "acme")
		r.Header.Set(headerKey, "k1")
		for _, e := range edits {
			e(r)
		}
		resp, err := srv.Client().Do(r)
		if err != nil {
			return readResponse{err: err}
		}
		defer func() { _ = resp.Body.Close() }()
		if resp.ProtoMajor != 2 {
			t.Fatalf("protocol = %s, want HTTP/2", resp.Proto)
		}
		text, err := io.ReadAll(resp.Body)
		return readResponse{resp, string(text), err}
	}
}

// The request has no Content-Length. A response above the limit is streamed, and is replayed
// without its body.
func TestBufferedAndStreamedResponsesReplayOverHTTP2(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.ResponseBytesMax = 4 << 10 })
	for i, c := range []struct {
		name     string
		declared bool // the handler sets Content-Length
		size     int
	}{{"buffered", false, 4 << 10}, {"streamed", false, 40 << 10}, {"streamed, declared", true, 40 << 10}} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			h := &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
				if body, err := io.ReadAll(r.Body); string(body) != "chunked" || err != nil {
					t.Errorf("the handler read %q, %v; want chunked", body, err)
				}
				if c.declared {
					w.Header().Set("Content-Length", fmt.Sprint(c.size))
				}
				_, _ = w.Write(make([]byte, c.size))
			}}
			do := serveOverHTTP2(t, m.Wrap(h))
			for n := range 2 {
				got := do(io.MultiReader(strings.NewReader("chun"), strings.NewReader("ked")), withKey(fmt.Sprintf("k%d", i)))
				want := c.size
				if n > 0 && c.size > 4<<10 {
					want = 0
				}
				if got.err != nil || got.StatusCode != http.StatusOK || len(got.text) != want || (got.Header.Get(headerReplayed) != "") != (n > 0) {
					t.Errorf("request %d: %d bytes, %v; want a 200 of %d bytes, replayed the second time", n, len(got.text), got.err, want)
				}
			}
			wantRuns(t, h, 1)
		})
	}
}

// A client must never receive a complete response that is not stored.
func TestHTTP2StreamIsAbortedIfItsCompletionIsLost(t *testing.T) {
	t.Parallel()
	for _, declared := range []bool{false, true} {
		m := newMiddleware(t, completionLosingBackend(warifu.ErrUnavailable), func(c *idemhttp.Config) { c.ResponseBytesMax = 10 })
		do := serveOverHTTP2(t, m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if declared {
				w.Header().Set("Content-Length", "64")
			}
			_, _ = w.Write(make([]byte, 64))
			_ = http.NewResponseController(w).Flush()
		})))
		if got := do(strings.NewReader("x")); got.err == nil {
			t.Errorf("declared %t: the client read %d bytes without an error, want an aborted stream", declared, len(got.text))
		}
	}
}

// This holds over HTTP/1.1 and HTTP/2. A replay does not turn a trailer into a header either.
func TestTrailersAreSentOnceAndNotReplayed(t *testing.T) {
	t.Parallel()
	for i, h := range []http.HandlerFunc{
		func(w http.ResponseWriter, _ *http.Request) { // announced
			w.Header().Set("Trailer", "X-Sum")
			_, _ = io.WriteString(w, "body")
			w.Header().Set("X-Sum", "6")
		},
		func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "body")
			w.Header().Set(http.TrailerPrefix+"X-Sum", "6")
		},
	} {
		m, _ := newMiddlewareAndServer(t, nil)
		http1 := serveOnSocket(t, m.Wrap(h), nil)
		http2 := serveOverHTTP2(t, m.Wrap(h))
		// The first two requests run the handler, and the last two are their replays.
		for n, got := range []readResponse{http1(), http2(strings.NewReader("x"), withKey("k2")), http1(), http2(strings.NewReader("x"), withKey("k2"))} {
			want := "6"
			if n > 1 {
				want = ""
			}
			if got.err != nil || got.text != "body" || got.Trailer.Get("X-Sum") != want || got.Header.Get("X-Sum") != "" || got.Header.Get("Content-Type") == "" {
				t.Errorf("handler %d, request %d: body %q, header %v, trailer %v, %v; want X-Sum %q in the trailer only", i, n, got.text, got.Header, got.Trailer, got.err, want)
			}
		}
	}
}

func TestRefusedRequestGetsNo100Continue(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	srv := httptest.NewServer(m.Wrap(createdHandler()))
	t.Cleanup(srv.Close)
	for account, want := range map[string]string{"": "HTTP/1.1 403 Forbidden", "acme": "HTTP/1.1 100 Continue"} {
		var d net.Dialer
		conn, err := d.DialContext(context.Background(), "tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, err = fmt.Fprintf(conn, "POST /orders HTTP/1.1\r\nHost: x\r\nX-Account: %s\r\n%s: k1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n", account, headerKey)
		line, readErr := bufio.NewReader(conn).ReadString('\n')
		if strings.TrimSpace(line) != want || err != nil || readErr != nil {
			t.Errorf("account %q: status line %q, errors %v and %v; want %q", account, line, err, readErr, want)
		}
		_ = conn.Close()
	}
}

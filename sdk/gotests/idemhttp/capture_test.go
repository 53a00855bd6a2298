package idemhttp_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// readResponse is a response whose body was read to its end, or to the first error.
type readResponse struct {
	*http.Response // closed

	text string
	err  error // from reading the body
}

// serveOnSocket runs h behind a real connection, and returns a function that sends it a request.
// That function passes the response to watch, if set, and then reads the rest of its body.
func serveOnSocket(t *testing.T, h http.Handler, watch func(*http.Response)) func(edits ...requestEdit) readResponse {
	t.Helper()
	srv := httptest.NewServer(h)
	t.Cleanup(srv.Close)
	return func(edits ...requestEdit) readResponse {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, srv.URL+"/orders", strings.NewReader("x"))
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
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		if watch != nil {
			watch(resp)
		}
		body, err := io.ReadAll(resp.Body)
		return readResponse{resp, string(body), err}
	}
}

// The first client gets the whole body. A retry gets the status and Location, and a header that
// marks the body as omitted.
func TestOversizedResponseIsSentWholeButReplayedWithoutItsBody(t *testing.T) {
	t.Parallel()
	const limit = 1000
	srv := warifutest.NewServer(t)
	srv.Consumer("strict", warifutest.Policy{ResultBytesMax: 512})
	client := srv.Client()
	for i, c := range []struct {
		name       string
		size       int
		declared   bool // the handler sets Content-Length
		consumer   string
		bodyStored bool
	}{
		{"at the limit", limit, false, consumer, true},
		{"one over", limit + 1, false, consumer, false},
		{"one over, declared", limit + 1, true, consumer, false},
		{"far over", 64 * limit, false, consumer, false},
		{"far over, declared", 64 * limit, true, consumer, false},
		{"over the consumer's limit", limit, false, "strict", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			m := newMiddleware(t, client, func(cfg *idemhttp.Config) { cfg.ResponseBytesMax, cfg.Consumer = limit, c.consumer })
			body := bytes.Repeat([]byte("b"), c.size)
			h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Location", "/orders/1")
				w.Header().Set("ETag", `"e"`)
				if c.declared {
					w.Header().Set("Content-Length", strconv.Itoa(c.size))
				}
				w.WriteHeader(http.StatusCreated)
				// Write the body in parts of 100 bytes.
				for part := range bytes.SplitAfterSeq(bytes.Repeat([]byte(strings.Repeat("b", 99)+"\n"), c.size/100+1), []byte("\n")) {
					part = bytes.ReplaceAll(part, []byte("\n"), []byte("b"))
					sent := min(len(part), len(body))
					if n, err := w.Write(body[:sent]); n != sent || err != nil {
						t.Errorf("Write = %d, %v; want the whole part written", n, err)
					}
					body = body[sent:]
				}
			}}
			do := serveOnSocket(t, m.Wrap(h), nil)
			sameKey := withKey(fmt.Sprintf("k%d", i))
			resp := do(sameKey)
			if resp.err != nil || resp.text != strings.Repeat("b", c.size) || resp.StatusCode != http.StatusCreated || resp.Header.Get(headerReplayed) != "" {
				t.Fatalf("first response: status %d, %d bytes, %v; want 201 with the whole body, not replayed", resp.StatusCode, len(resp.text), resp.err)
			}
			if resp.Header.Get(headerKey) == "" || resp.Header.Get(headerExpires) == "" {
				t.Errorf("first response headers = %v, want the key and its expiry", resp.Header)
			}
			resp = do(sameKey)
			if resp.err != nil || resp.StatusCode != http.StatusCreated || resp.Header.Get(headerReplayed) != "true" || resp.Header.Get("Location") != "/orders/1" {
				t.Fatalf("retry: status %d, headers %v, %v; want a replayed 201 with the Location", resp.StatusCode, resp.Header, resp.err)
			}
			want, omitted := strings.Repeat("b", c.size), ""
			if !c.bodyStored {
				want, omitted = "", "TOO_LARGE"
			}
			if resp.text != want || resp.Header.Get(headerOmitted) != omitted || (resp.Header.Get("ETag") != "") != c.bodyStored ||
				(resp.Header.Get("Content-Type") != "") != c.bodyStored {
				t.Errorf("retry: %d bytes, headers %v; want %d bytes, omission %q, and ETag and Content-Type only with a body", len(resp.text), resp.Header, len(want), omitted)
			}
			wantRuns(t, h, 1)
		})
	}
}

func TestRecordOfAnOversizedResponseHasOnlyItsLength(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.ResponseBytesMax = 10 })
	post(m.Wrap(fixedResponseHandler(200, strings.Repeat("b", 11))), "/orders", "x")
	r, err := srv.Client().Lookup(t.Context(), consumer, idemhttp.EventID("acme", http.MethodPost, "/orders", "k1"))
	if err != nil || r.Stored.Omitted != warifu.TooLarge || len(r.Stored.Body) > 0 || r.Stored.Metadata[metaLength] != "11" {
		t.Errorf("Lookup = %+v, %v; want the body omitted as too large, with length 11", r, err)
	}
}

func TestFlushedPartsAreStreamedAndReplayedWhole(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	next := make(chan struct{})
	h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
		for i := range 3 {
			_, _ = fmt.Fprintf(w, "data: %d\n\n", i)
			if err := http.NewResponseController(w).Flush(); err != nil {
				t.Error(err)
			}
			<-next
		}
		w.Header().Set(http.TrailerPrefix+"X-Sum", "6")
	}}
	part := make([]byte, len("data: 0\n\n"))
	inParts := func(resp *http.Response) {
		for i := range 3 { // each part must arrive before the handler writes the next
			if _, err := io.ReadFull(resp.Body, part); err != nil || string(part) != fmt.Sprintf("data: %d\n\n", i) {
				t.Fatalf("read %q, %v; want part %d", part, err, i)
			}
			next <- struct{}{}
		}
	}
	resp := serveOnSocket(t, m.Wrap(h), inParts)()
	if resp.err != nil || resp.text != "" || resp.Trailer.Get("X-Sum") != "6" {
		t.Errorf("rest of the stream = %q, %v with trailer %v; want no more data and X-Sum 6", resp.text, resp.err, resp.Trailer)
	}
	resp = serveOnSocket(t, m.Wrap(h), nil)()
	if resp.err != nil || resp.text != "data: 0\n\ndata: 1\n\ndata: 2\n\n" || resp.Header.Get(headerReplayed) != "true" || resp.Header.Get("Content-Type") != "text/plain; charset=utf-8" {
		t.Errorf("retry = %q with headers %v, %v; want a replay of all three parts as text/plain", resp.text, resp.Header, resp.err)
	}
	wantRuns(t, h, 1)
}

// A client must never receive a complete response that is not stored.
func TestStreamIsAbortedIfItsCompletionIsLost(t *testing.T) {
	t.Parallel()
	for _, declared := range []bool{false, true} {
		t.Run(fmt.Sprintf("declared %t", declared), func(t *testing.T) {
			t.Parallel()
			m := newMiddleware(t, completionLosingBackend(warifu.ErrUnavailable), func(c *idemhttp.Config) { c.ResponseBytesMax = 10 })
			do := serveOnSocket(t, m.Wrap(&countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
				if declared {
					w.Header().Set("Content-Length", "16384")
				}
				for range 2 {
					_, _ = w.Write(make([]byte, 8192))
				}
				if _, err := w.Write([]byte("more")); declared && !errors.Is(err, http.ErrContentLength) {
					t.Errorf("Write beyond Content-Length = %v, want ErrContentLength", err)
				}
			}}), nil)
			if resp := do(); !errors.Is(resp.err, io.ErrUnexpectedEOF) {
				t.Errorf("the client read %d bytes with error %v, want ErrUnexpectedEOF", len(resp.text), resp.err)
			}
		})
	}
}

func TestStreamIsStoredWholeAfterItsClientDisconnects(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	w := &brokenWriter{ResponseRecorder: httptest.NewRecorder()}
	h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
		for range 3 {
			if _, err := io.WriteString(w, "part "); err != nil {
				t.Error(err)
			}
			_ = http.NewResponseController(w).Flush()
		}
	}}
	r := httptest.NewRequest(http.MethodPost, "/orders", strings.NewReader("x"))
	r.Header.Set("X-Account", "acme")
	r.Header.Set(headerKey, "k1")
	m.Wrap(h).ServeHTTP(w, r)
	again := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, again, true)
	if again.Body.String() != "part part part " {
		t.Errorf("replayed body = %q, want all three parts", again.Body)
	}
}

type brokenWriter struct{ *httptest.ResponseRecorder }

func (*brokenWriter) Write([]byte) (int, error) { return 0, errors.New("broken pipe") }

// Each handler's response must be the same on the first request and on its replay.
func TestCapturingWriterFollowsTheResponseWriterContract(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	for i, handle := range []http.HandlerFunc{
		func(w http.ResponseWriter, _ *http.Request) {
			if _, ok := w.(http.Hijacker); ok {
				t.Error("the writer implements http.Hijacker")
			}
			if _, _, err := http.NewResponseController(w).Hijack(); !errors.Is(err, http.ErrNotSupported) {
				t.Errorf("Hijack = %v, want ErrNotSupported", err)
			}
			w.WriteHeader(http.StatusSwitchingProtocols) // ignored, because hijacking is not supported
			w.WriteHeader(http.StatusAccepted)
			w.WriteHeader(http.StatusTeapot) // ignored, because the status is already set
		},
		func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNoContent)
			if _, err := w.Write([]byte("x")); !errors.Is(err, http.ErrBodyNotAllowed) {
				t.Errorf("Write after 204 = %v, want ErrBodyNotAllowed", err)
			}
		},
		func(w http.ResponseWriter, _ *http.Request) {
			n, err := io.Copy(w, struct{ io.Reader }{strings.NewReader("copied")})
			if n != 6 || err != nil {
				t.Errorf("io.Copy = %d, %v; want 6 bytes", n, err)
			}
		},
		func(http.ResponseWriter, *http.Request) {},
		func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "99") // wrong, but corrected because the body is buffered
			_, _ = io.WriteString(w, "short")
		},
	} {
		// These are the expected status, body and Content-Length of each handler above, in order.
		want := []struct {
			status int
			body   string
			length string
		}{{202, "", "0"}, {204, "", ""}, {200, "copied", "6"}, {200, "", "0"}, {200, "short", "5"}}[i]
		for n := range 2 {
			w := post(m.Wrap(handle), fmt.Sprintf("/orders/%d", i), "x")
			wantReplay(t, w, n > 0)
			if w.Code != want.status || w.Body.String() != want.body || w.Header().Get("Content-Length") != want.length {
				t.Errorf("handler %d: status %d, body %q, headers %v; want %+v", i, w.Code, w.Body, w.Header(), want)
			}
		}
	}
	if recoverFrom(func() {
		post(m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(99) })), "/99", "x")
	}) == nil {
		t.Error("WriteHeader(99) did not panic, as it does in net/http")
	}
}

func TestEarlyHintsReachTheClient(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	do := serveOnSocket(t, m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Link", "</a.css>; rel=preload")
		w.WriteHeader(http.StatusEarlyHints)
		w.WriteHeader(http.StatusCreated)
	})), nil)
	hints := make(chan int, 1)
	trace := &httptrace.ClientTrace{Got1xxResponse: func(code int, h textproto.MIMEHeader) error {
		if h.Get("Link") != "" {
			hints <- code
		}
		return nil
	}}
	resp := do(func(r *http.Request) { *r = *r.WithContext(httptrace.WithClientTrace(r.Context(), trace)) })
	if resp.err != nil || resp.StatusCode != http.StatusCreated {
		t.Fatalf("status %d, %v; want 201", resp.StatusCode, resp.err)
	}
	if receive(t, hints) != http.StatusEarlyHints {
		t.Error("the informational response was not 103")
	}
}

// An inner http.TimeoutHandler responds 503 while its handler keeps running. That handler's later
// writes are discarded.
func TestInnerTimeoutLeavesTheKeyInFlight(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	resume, finished := make(chan struct{}), make(chan struct{})
	slow := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
		<-resume
		_, _ = w.Write([]byte("late"))
		close(finished)
	})
	w := post(m.Wrap(http.TimeoutHandler(slow, time.Millisecond, "slow")), "/orders", "x")
	wantStatus(t, w, http.StatusServiceUnavailable)
	wantProblem(t, post(m.Wrap(createdHandler()), "/orders", "x"), &inFlight)
	close(resume)
	receive(t, finished)
	if w.Body.String() != "slow" {
		t.Errorf("body = %q, want only the timeout message", w.Body)
	}
}

func TestWritesAfterTheHandlerReturnsAreRefused(t *testing.T) {
	t.Parallel()
	var late http.ResponseWriter
	var lateHeader http.Header
	m := newMiddleware(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
		_, err := handler(ctx, warifu.Grant{})
		lateHeader.Set("X-Late", "not stored")
		return warifu.Result{Applied: true, Accepted: true}, err
	}), nil)
	w := post(m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		late, lateHeader = w, w.Header()
		_, _ = w.Write([]byte("done"))
	})), "/orders", "x")
	_, err := late.Write([]byte("late"))
	flushed := http.NewResponseController(late).Flush()
	if !errors.Is(err, http.ErrHandlerTimeout) || !errors.Is(flushed, http.ErrHandlerTimeout) || w.Body.String() != "done" || w.Header().Get("X-Late") != "" {
		t.Errorf("Write = %v, Flush = %v, response %v %q; want ErrHandlerTimeout twice and the response unchanged", err, flushed, w.Header(), w.Body)
	}
}

package idemhttp

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testdb.M{M: m}) }

const consumer = "orders-api"

// byAccount is a principal that tests choose; "" is none.
func byAccount(r *http.Request) (string, error) { return r.Header.Get("X-Account"), nil }

// setup is a middleware over a whole server.
func setup(t *testing.T, change func(*Config), policies ...warifutest.Policy) (*Middleware, *warifutest.Server) {
	t.Helper()
	srv := warifutest.NewServer(t)
	for _, p := range policies {
		srv.Consumer(consumer, p)
	}
	return over(t, srv.Client(), change), srv
}

// over is a middleware over any backend.
func over(t *testing.T, b Backend, change func(*Config)) *Middleware {
	t.Helper()
	c := Config{Backend: b, Consumer: consumer, Principal: byAccount}
	if change != nil {
		change(&c)
	}
	m, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// backendFunc is a backend in one function.
type backendFunc func(ctx context.Context, e warifu.Event, handler warifu.Handler) (warifu.Result, error)

func (f backendFunc) Do(ctx context.Context, e warifu.Event, handler warifu.Handler, _ ...warifu.ClaimOption) (warifu.Result, error) {
	return f(ctx, e, handler)
}

// counted is a handler that counts its runs.
type counted struct {
	runs   atomic.Int32
	handle http.HandlerFunc
}

func (h *counted) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.runs.Add(1)
	h.handle(w, r)
}

// created answers 201 with the number of the run.
func created() *counted {
	h := &counted{}
	h.handle = func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			panic(err)
		}
		w.Header().Set("Location", "/orders/1")
		w.WriteHeader(http.StatusCreated)
		_, _ = w.Write(append([]byte("created "), body...))
	}
	return h
}

// answers is a handler with one answer.
func answers(status int, body string) *counted {
	return &counted{handle: func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}}
}

type edit func(*http.Request)

func with(name, value string) edit { return func(r *http.Request) { r.Header.Set(name, value) } }
func key(value string) edit        { return with(headerKey, value) }

// post sends a request of account "acme" with key "k1", unless it is edited.
func post(h http.Handler, path, body string, edits ...edit) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
	r.Header.Set("X-Account", "acme")
	r.Header.Set(headerKey, "k1")
	for _, e := range edits {
		e(r)
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func wantStatus(t *testing.T, w *httptest.ResponseRecorder, status int) {
	t.Helper()
	if w.Code != status {
		t.Fatalf("status %d, want %d: %s", w.Code, status, w.Body)
	}
}

// wantProblem also checks what every problem has.
func wantProblem(t *testing.T, w *httptest.ResponseRecorder, p *problem) problemDocument {
	t.Helper()
	var d problemDocument
	if err := json.Unmarshal(w.Body.Bytes(), &d); err != nil {
		t.Fatalf("status %d is no problem: %v: %s", w.Code, err, w.Body)
	}
	if d.Type != problemBase+p.slug || w.Code != d.Status {
		t.Fatalf("status %d, type %s; want %d, %s", w.Code, d.Type, p.status, p.slug)
	}
	if w.Header().Get("Content-Type") != "application/problem+json" || w.Header().Get("Link") != "<"+d.Type+`>; rel="describedby"` {
		t.Errorf("header %v", w.Header())
	}
	if got, err := strconv.Atoi(w.Header().Get("Retry-After")); (err == nil) != (p.retryAfterMin > 0) || time.Duration(got)*time.Second < p.retryAfterMin {
		t.Errorf("Retry-After %q", w.Header().Get("Retry-After"))
	}
	return d
}

func wantReplay(t *testing.T, w *httptest.ResponseRecorder, replayed bool) {
	t.Helper()
	if got := w.Header().Get(headerReplayed); (got == "true") != replayed || got == "false" {
		t.Errorf("%s: %q, want it there: %t", headerReplayed, got, replayed)
	}
}

func wantRuns(t *testing.T, h *counted, runs int32) {
	t.Helper()
	if got := h.runs.Load(); got != runs {
		t.Errorf("the handler ran %d times, want %d", got, runs)
	}
}

// lost runs the handler and loses its completion.
func lost(err error) Backend {
	return backendFunc(func(ctx context.Context, e warifu.Event, handler warifu.Handler) (warifu.Result, error) {
		_, handled := handler(ctx, warifu.Grant{Consumer: e.Consumer, EventID: e.ID, Fence: 1})
		return warifu.Result{Applied: true}, errors.Join(err, handled)
	})
}

const patience = 20 * time.Second

// receive waits for a signal.
func receive[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(patience):
		t.Fatal("nothing came")
		panic("unreachable")
	}
}

// quiet is for servers whose clients break off on purpose.
var quiet = log.New(io.Discard, "", 0)

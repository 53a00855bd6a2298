package idemhttp_test

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testdb.M{M: m}) }

const consumer = "orders-api"

// waitMax is the largest Config.Wait.
const waitMax = 30 * time.Second

// principalFromAccountHeader identifies the caller by X-Account. An empty one is an unknown caller.
func principalFromAccountHeader(r *http.Request) (string, error) {
	return r.Header.Get("X-Account"), nil
}

// newMiddlewareAndServer returns a middleware backed by a real Warifu server. The function change
// edits the default configuration, and may be nil.
func newMiddlewareAndServer(t *testing.T, change func(*idemhttp.Config), policies ...warifutest.Policy) (*idemhttp.Middleware, *warifutest.Server) {
	t.Helper()
	srv := warifutest.NewServer(t)
	for _, p := range policies {
		srv.Consumer(consumer, p)
	}
	return newMiddleware(t, srv.Client(), change), srv
}

func newMiddleware(t *testing.T, b idemhttp.Backend, change func(*idemhttp.Config)) *idemhttp.Middleware {
	t.Helper()
	c := idemhttp.Config{Backend: b, Consumer: consumer, Principal: principalFromAccountHeader}
	if change != nil {
		change(&c)
	}
	m, err := idemhttp.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// backendFunc adapts a function to Backend.
type backendFunc func(ctx context.Context, e warifu.Event, handler warifu.Handler) (warifu.Result, error)

func (f backendFunc) Do(ctx context.Context, e warifu.Event, handler warifu.Handler, _ ...warifu.ClaimOption) (warifu.Result, error) {
	return f(ctx, e, handler)
}

// countingHandler counts how often the middleware lets a request through to handle.
type countingHandler struct {
	runs   atomic.Int32
	handle http.HandlerFunc
}

func (h *countingHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.runs.Add(1)
	h.handle(w, r)
}

// createdHandler responds 201 with a Location header and "created " plus the request's body.
func createdHandler() *countingHandler {
	h := &countingHandler{}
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

func fixedResponseHandler(status int, body string) *countingHandler {
	return &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}}
}

type requestEdit func(*http.Request)

func withHeader(name, value string) requestEdit {
	return func(r *http.Request) { r.Header.Set(name, value) }
}
func withKey(value string) requestEdit { return withHeader(headerKey, value) }

// post serves a POST from account "acme" with the Idempotency-Key "k1", unless the edits change that.
func post(h http.Handler, path, body string, edits ...requestEdit) *httptest.ResponseRecorder {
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

func wantReplay(t *testing.T, w *httptest.ResponseRecorder, replayed bool) {
	t.Helper()
	if got := w.Header().Get(headerReplayed); (got == "true") != replayed || got == "false" {
		t.Errorf("%s = %q, want it present = %t", headerReplayed, got, replayed)
	}
}

func wantRuns(t *testing.T, h *countingHandler, runs int32) {
	t.Helper()
	if got := h.runs.Load(); got != runs {
		t.Errorf("the handler ran %d times, want %d", got, runs)
	}
}

// completionLosingBackend runs the handler, and then fails with err instead of storing the response.
func completionLosingBackend(err error) idemhttp.Backend {
	return backendFunc(func(ctx context.Context, e warifu.Event, handler warifu.Handler) (warifu.Result, error) {
		_, handled := handler(ctx, warifu.Grant{Consumer: e.Consumer, EventID: e.ID, Fence: 1})
		return warifu.Result{Applied: true}, errors.Join(err, handled)
	})
}

const receiveTimeout = 20 * time.Second

// receive returns the next value of c, or fails the test after receiveTimeout.
func receive[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(receiveTimeout):
		t.Fatal("timed out waiting on a channel")
		panic("unreachable")
	}
}

// discardLog silences servers whose clients disconnect on purpose.
var discardLog = log.New(io.Discard, "", 0)

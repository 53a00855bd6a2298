package idemhttp_test

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// keyLog is a server that records each request's key.
type keyLog struct {
	*httptest.Server
	mu   sync.Mutex
	keys []string
}

func newKeyLog(t *testing.T, respond func(attempt int, w http.ResponseWriter, r *http.Request)) *keyLog {
	t.Helper()
	s := &keyLog{}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.keys = append(s.keys, r.Header.Get(headerKey))
		attempt := len(s.keys)
		s.mu.Unlock()
		r.Header.Set("X-Account", "acme")
		respond(attempt, w, r)
	}))
	s.Config.SetKeepAlivesEnabled(false) // net/http would resend on a reused connection
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func (s *keyLog) seen() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.keys)
}

// send makes the request through a Transport with the retry settings.
func (s *keyLog) send(t *testing.T, retry idemhttp.Retry, r *http.Request) (status int, body string, err error) {
	t.Helper()
	retry.Delay = time.Millisecond
	response, err := (&http.Client{Transport: &idemhttp.Transport{Base: s.Client().Transport, Retry: retry}}).Do(r)
	if err != nil {
		return 0, "", err
	}
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), errors.Join(err, response.Body.Close())
}

func (s *keyLog) order(ctx context.Context) *http.Request {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.URL+"/orders", strings.NewReader("tea"))
	if err != nil {
		panic(err)
	}
	return r
}

func TestTransportRetriesWithTheSameKey(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := createdHandler()
	s := newKeyLog(t, func(attempt int, w http.ResponseWriter, r *http.Request) {
		if attempt > 3 {
			m.Wrap(h).ServeHTTP(w, r)
			return
		}
		m.Wrap(h).ServeHTTP(httptest.NewRecorder(), r)
		switch attempt {
		case 1: // the response is lost
			panic(http.ErrAbortHandler)
		case 2: // its body breaks off
			w.Header().Set("Content-Length", "10")
			_, _ = io.WriteString(w, "crea")
		case 3: // it never comes
			<-r.Context().Done()
		}
	})
	r := s.order(t.Context())
	r.GetBody = nil // the transport must buffer the body
	status, body, err := s.send(t, idemhttp.Retry{AttemptTimeout: time.Second, Attempts: 20}, r)
	if keys := s.seen(); err != nil || status != http.StatusCreated || body != "created tea" || len(keys) < 4 || len(slices.Compact(keys)) != 1 {
		t.Fatalf("got %d %q, %v with keys %q; want the 201 after at least 4 attempts with one key", status, body, err, s.seen())
	}
	wantRuns(t, h, 1)
	if r.Header.Get(headerKey) != "" {
		t.Error("the caller's request was changed")
	}
	// A new request gets a new key, unless WithKey sets one. The server refuses an empty key.
	for _, ctx := range []context.Context{t.Context(), idemhttp.WithKey(t.Context(), "mine"), idemhttp.WithKey(t.Context(), "mine"), idemhttp.WithKey(t.Context(), "")} {
		if _, _, err := s.send(t, idemhttp.Retry{}, s.order(ctx)); err != nil {
			t.Fatal(err)
		}
	}
	// The handler has also run for the new key, and once for "mine".
	wantRuns(t, h, 3)
}

func TestTransportRetriesOnlyTemporaryFailuresOfResendableRequests(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status   int
		header   http.Header
		edit     requestEdit
		attempts int
	}{
		"unavailable":       {status: 503, attempts: 3},
		"too many requests": {status: 429, attempts: 3},
		"in flight":         {status: 409, header: http.Header{"Retry-After": {"0"}}, attempts: 3},
		"conflict":          {status: 409, attempts: 1},
		"in doubt":          {status: 409, header: http.Header{"Retry-After": {"60"}}, attempts: 1},
		"a distant date":    {status: 503, header: http.Header{"Retry-After": {"Fri, 01 Jan 2100 00:00:00 GMT"}}, attempts: 1},
		"server error":      {status: 500, attempts: 1},
		"replayed":          {status: 503, header: http.Header{headerReplayed: {"true"}}, attempts: 1},
		"Stripe's advice":   {status: 500, header: http.Header{"Stripe-Should-Retry": {"true"}}, attempts: 3},
		"unknown length":    {status: 503, edit: func(r *http.Request) { r.GetBody, r.ContentLength = nil, -1 }, attempts: 1},
		"PUT":               {status: 503, edit: func(r *http.Request) { r.Method = http.MethodPut }, attempts: 1},
		"gRPC":              {status: 503, edit: withHeader("Content-Type", "application/grpc"), attempts: 1},
	} {
		s := newKeyLog(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
			maps.Copy(w.Header(), c.header)
			w.WriteHeader(c.status)
		})
		r := s.order(t.Context())
		if c.edit != nil {
			c.edit(r)
		}
		if status, _, err := s.send(t, idemhttp.Retry{Attempts: 3}, r); status != c.status || len(s.seen()) != c.attempts {
			t.Errorf("%s: got %d, %v after %d attempts, want %d after %d", name, status, err, len(s.seen()), c.status, c.attempts)
		}
	}
}

func TestTransportKeepsTheKeyAcrossARedirect(t *testing.T) {
	t.Parallel()
	s := newKeyLog(t, func(attempt int, w http.ResponseWriter, r *http.Request) {
		if attempt == 1 {
			http.Redirect(w, r, "/v2/orders", http.StatusTemporaryRedirect)
		}
	})
	status, _, err := s.send(t, idemhttp.Retry{}, s.order(t.Context()))
	if keys := s.seen(); status != http.StatusOK || len(keys) != 2 || keys[0] != keys[1] || keys[0] == "" {
		t.Errorf("got %d, %v with keys %q; want 200 and the same key twice", status, err, keys)
	}
}

func TestTransportGivesUpBeforeTheDeadline(t *testing.T) {
	t.Parallel()
	s := newKeyLog(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "120")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if status, _, err := s.send(t, idemhttp.Retry{DelayMax: time.Hour}, s.order(ctx)); status != http.StatusServiceUnavailable {
		t.Errorf("got %d, %v; want the 503, because Retry-After is beyond the deadline", status, err)
	}
	if _, _, err := s.send(t, idemhttp.Retry{Attempts: -1}, s.order(ctx)); err == nil || len(s.seen()) != 1 {
		t.Errorf("invalid settings: %v after %d requests, want an error and no new request", err, len(s.seen()))
	}
}

package idemhttp_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

func TestCookiesAndHopByHopAndDeniedHeadersAreNotStored(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.DenyHeaders = []string{"x-request-id"} })
	h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
		for _, name := range slices.Concat(idemhttp.NeverStoredHeaders, []string{"X-Request-Id", "X-Hop", headerReplayed, headerExpires}) {
			w.Header().Set(name, "secret")
		}
		w.Header().Del("Content-Length")
		w.Header().Del("Transfer-Encoding")
		w.Header().Set("Connection", "close, X-Hop")
		w.Header()["X-Kept"] = []string{"a", "b\xffc"}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte("{}"))
	}}
	first := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, first, false) // although the handler set the header
	if first.Header().Get("Set-Cookie") != "secret" {
		t.Error("the first response lacks the handler's cookie")
	}
	again := post(m.Wrap(h), "/orders", "x")
	for name, values := range again.Header() {
		if slices.Contains(values, "secret") {
			t.Errorf("the replay has the header %s", name)
		}
	}
	if got := again.Header()["X-Kept"]; !slices.Equal(got, []string{"a", "b\xffc"}) || again.Header().Get("Content-Type") != "application/json" {
		t.Errorf("replayed headers = %v, want X-Kept and Content-Type", again.Header())
	}
	r, err := srv.Client().Lookup(t.Context(), consumer, idemhttp.EventID("acme", http.MethodPost, "/orders", "k1"))
	if err != nil || strings.Contains(fmt.Sprint(r), "secret") || r.Stored.ContentType != "application/json" {
		t.Errorf("stored record = %+v, %v; want the content type and no secret header", r, err)
	}
	// A stricter configuration also filters headers that were stored earlier.
	stricter := newMiddleware(t, srv.Client(), func(c *idemhttp.Config) { c.AllowHeaders = []string{"content-type"} })
	if w := post(stricter.Wrap(h), "/orders", "x"); w.Header()["X-Kept"] != nil || w.Header().Get("Content-Type") == "" {
		t.Errorf("headers with AllowHeaders = %v, want Content-Type but not X-Kept", w.Header())
	}
	wantRuns(t, h, 1)
}

func TestReplayKeepsTheFreshHeadersOfOuterMiddleware(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	inner := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Add("Vary", "Accept")
		_, _ = w.Write([]byte("x"))
	}))
	n := 0
	outer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n++
		w.Header().Set("X-Request-Id", fmt.Sprint(n))
		w.Header().Set("Vary", "Origin")
		w.Header().Set("Access-Control-Expose-Headers", "X-Request-Id, idempotency-key")
		inner.ServeHTTP(w, r)
	})
	for i := range 2 {
		w := post(outer, "/orders", "x")
		wantReplay(t, w, i > 0)
		if w.Header().Get("X-Request-Id") != fmt.Sprint(i+1) || strings.Join(w.Header()["Vary"], ",") != "Origin,Accept" {
			t.Errorf("response %d: headers = %v, want its own request ID and Vary from both handlers", i, w.Header())
		}
		// The middleware exposes its own headers to cross-origin scripts, without repeating a name.
		exposed := strings.Join(w.Header()["Access-Control-Expose-Headers"], ", ")
		if exposed != "X-Request-Id, idempotency-key, Idempotent-Replayed, Idempotency-Expires, Idempotent-Body-Omitted, Retry-After, Link, Idempotency-Event-Id" {
			t.Errorf("response %d exposes %s, want the outer names and then the middleware's, each once", i, exposed)
		}
	}
}

func TestReplayedHeaderCanBeRenamed(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.ReplayedHeader = "Idempotency-Replayed" })
	h := createdHandler()
	post(m.Wrap(h), "/orders", "x")
	w := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, w, false)
	if w.Header().Get("Idempotency-Replayed") != "true" || !strings.Contains(strings.Join(w.Header()["Access-Control-Expose-Headers"], ","), "Idempotency-Replayed") {
		t.Errorf("headers = %v, want Idempotency-Replayed set and exposed", w.Header())
	}
}

// The stored headers have a size limit. X-Long does not fit beside the others.
func TestOversizedHeadersAreDroppedButTheResponseIsStored(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/"+strings.Repeat("l", 500))
		w.Header().Set("X-Long", strings.Repeat("l", 2900))
		w.Header().Set("X-Short", "s")
		w.Header().Set("Content-Type", "text/"+strings.Repeat("t", 300)) // longer than a content type may be
		_, _ = w.Write([]byte("x"))
	}}
	post(m.Wrap(h), "/orders", "x")
	w := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, w, true)
	// Location has 1 + 500 bytes, and Content-Type 5 + 300.
	if len(w.Header().Get("Location")) != 501 || w.Header().Get("X-Short") != "s" || w.Header().Get("X-Long") != "" || len(w.Header().Get("Content-Type")) != 305 {
		t.Errorf("replayed headers = %v, want all except X-Long", w.Header())
	}
}

// A record may lack a body, a status or both, for example if an operator resolved the event.
func TestIncompleteRecordIsReplayedInPartOrReportedGone(t *testing.T) {
	t.Parallel()
	metadata := map[string]string{metaStatus: "402", metaHeader: "X-A=1"}
	change := func(k, v string) map[string]string {
		c := maps.Clone(metadata)
		c[k] = v
		return c
	}
	for _, c := range []struct {
		name    string
		stored  warifu.Stored
		status  int
		problem *problem
		body    string
	}{
		{"complete", warifu.Stored{Outcome: warifu.Rejected, Metadata: metadata, Body: []byte("no")}, 402, nil, "no"},
		{"body destroyed", warifu.Stored{Outcome: warifu.Rejected, Metadata: metadata, Omitted: warifu.Shredded}, 402, nil, ""},
		{"only the status", warifu.Stored{Outcome: warifu.Succeeded, Metadata: map[string]string{metaStatus: "500"}, Omitted: warifu.Shredded}, 500, nil, ""},
		{"only a redirect's status", warifu.Stored{Outcome: warifu.Succeeded, Metadata: map[string]string{metaStatus: "303"}, Omitted: warifu.Shredded}, 410, &responseGone, ""},
		{"resolved by an operator", warifu.Stored{Outcome: warifu.Succeeded, Body: []byte("paid")}, 200, nil, "paid"},
		{"success without a response", warifu.Stored{Outcome: warifu.Succeeded, Omitted: warifu.StoreFull}, 200, nil, ""},
		{"rejection without a response", warifu.Stored{Outcome: warifu.Rejected, Omitted: warifu.StoreFull}, 410, &responseGone, ""},
		{"unknown outcome", warifu.Stored{Omitted: warifu.RanUnprotected}, 410, &responseGone, ""},
		{"corrupt status", warifu.Stored{Outcome: warifu.Succeeded, Metadata: change(metaStatus, "99")}, 410, &responseGone, ""},
		{"corrupt header", warifu.Stored{Outcome: warifu.Succeeded, Metadata: change(metaHeader, "%")}, 410, &responseGone, ""},
	} {
		m := newMiddleware(t, backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
			return warifu.Result{Stored: c.stored, Replayed: true, Accepted: true}, nil
		}), nil)
		w := post(m.Wrap(createdHandler()), "/orders", "x")
		wantReplay(t, w, true)
		omitted := ""
		if c.stored.Omitted != warifu.NotOmitted && c.problem == nil {
			omitted = c.stored.Omitted.String()
		}
		if w.Code != c.status || w.Header().Get(headerOmitted) != omitted {
			t.Errorf("%s: status %d, headers %v; want %d with omission %q", c.name, w.Code, w.Header(), c.status, omitted)
		}
		if c.problem != nil {
			wantProblem(t, w, c.problem)
		} else if w.Body.String() != c.body {
			t.Errorf("%s: body = %q, want %q", c.name, w.Body, c.body)
		}
	}
}

func TestKeyFromACredentialHeaderIsNotStored(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
		c.Key = idemhttp.Composite(idemhttp.Header(headerKey), idemhttp.Header("X-Auth-Token"))
	})
	id := post(m.Wrap(createdHandler()), "/orders", "x", withHeader("X-Auth-Token", "secret")).Header().Get(headerEventID)
	if got := srv.Lookup(consumer, id).Description; got.Reference != "" || got.Operation == "" {
		t.Errorf("description = %+v, want the route without the key", got)
	}
}

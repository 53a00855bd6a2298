package idemhttp

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/idem"
)

// Complaint 28: nobody gets another's cookie, and no header of one connection or
// one credential is stored.
func TestHeadersThatAreNotReplayed(t *testing.T) {
	t.Parallel()
	m, srv := setup(t, func(c *Config) { c.DenyHeaders = []string{"x-request-id"} })
	h := &counted{handle: func(w http.ResponseWriter, _ *http.Request) {
		for _, name := range slices.Concat(idem.NeverStoredHeaders, []string{"X-Request-Id", "X-Hop", headerReplayed, headerExpires}) {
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
	wantReplay(t, first, false) // whatever the handler says
	if first.Header().Get("Set-Cookie") != "secret" {
		t.Error("the first client has no cookie")
	}
	again := post(m.Wrap(h), "/orders", "x")
	for name, values := range again.Header() {
		if slices.Contains(values, "secret") {
			t.Errorf("replays %s", name)
		}
	}
	if got := again.Header()["X-Kept"]; !slices.Equal(got, []string{"a", "b\xffc"}) || again.Header().Get("Content-Type") != "application/json" {
		t.Errorf("%v", again.Header())
	}
	r, err := srv.Client().Lookup(t.Context(), consumer, EventID("acme", http.MethodPost, "/orders", "k1"))
	if err != nil || strings.Contains(fmt.Sprint(r), "secret") || r.Stored.ContentType != "application/json" {
		t.Errorf("stored: %+v, %v", r, err)
	}
	// What was stored before a name was denied is not replayed either.
	stricter := over(t, srv.Client(), func(c *Config) { c.AllowHeaders = []string{"content-type"} })
	if w := post(stricter.Wrap(h), "/orders", "x"); w.Header()["X-Kept"] != nil || w.Header().Get("Content-Type") == "" {
		t.Errorf("%v", w.Header())
	}
	wantRuns(t, h, 1)
}

// Headers that others set around the handler are made anew for each response.
func TestHeadersAroundTheHandler(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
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
			t.Errorf("%d: %v", i, w.Header())
		}
		// Scripts of other origins may read what is ours, each name once.
		exposed := strings.Join(w.Header()["Access-Control-Expose-Headers"], ", ")
		if exposed != "X-Request-Id, idempotency-key, Idempotent-Replayed, Idempotency-Expires, Idempotent-Body-Omitted, Retry-After, Link, Idempotency-Event-Id" {
			t.Errorf("%d: exposes %s", i, exposed)
		}
	}
}

func TestReplayedHeaderHasAnotherName(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, func(c *Config) { c.ReplayedHeader = "Idempotency-Replayed" })
	h := created()
	post(m.Wrap(h), "/orders", "x")
	w := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, w, false)
	if w.Header().Get("Idempotency-Replayed") != "true" || !strings.Contains(strings.Join(w.Header()["Access-Control-Expose-Headers"], ","), "Idempotency-Replayed") {
		t.Errorf("%v", w.Header())
	}
}

// More header than may be stored loses the least of it, and never the completion.
func TestHeadersThatAreTooLong(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	h := &counted{handle: func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/"+strings.Repeat("l", 500))
		w.Header().Set("X-Long", strings.Repeat("l", 2900))
		w.Header().Set("X-Short", "s")
		w.Header().Set("Content-Type", "text/"+strings.Repeat("t", 300)) // longer than a content type may be
		_, _ = w.Write([]byte("x"))
	}}
	post(m.Wrap(h), "/orders", "x")
	w := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, w, true)
	if len(w.Header().Get("Location")) != 501 || w.Header().Get("X-Short") != "s" || w.Header().Get("X-Long") != "" || len(w.Header().Get("Content-Type")) != 305 {
		t.Errorf("%v", w.Header())
	}
}

// What others left for the event, or what is left of it, is told as well as can be.
func TestWhatElseIsReplayed(t *testing.T) {
	t.Parallel()
	ours := map[string]string{metaStatus: "402", metaHeader: "X-A=1"}
	change := func(k, v string) map[string]string {
		c := maps.Clone(ours)
		c[k] = v
		return c
	}
	for _, c := range []struct {
		name   string
		stored warifu.Stored
		status int
		is     *problem
		body   string
	}{
		{"ours", warifu.Stored{Outcome: warifu.Rejected, Metadata: ours, Body: []byte("no")}, 402, nil, "no"},
		{"ours, shredded", warifu.Stored{Outcome: warifu.Rejected, Metadata: ours, Omitted: warifu.Shredded}, 402, nil, ""},
		{"resolved by an operator", warifu.Stored{Outcome: warifu.Succeeded, Body: []byte("paid")}, 200, nil, "paid"},
		{"the outcome only", warifu.Stored{Outcome: warifu.Succeeded, Omitted: warifu.StoreFull}, 200, nil, ""},
		{"a refusal only", warifu.Stored{Outcome: warifu.Rejected, Omitted: warifu.StoreFull}, 410, &responseGone, ""},
		{"nobody knows what it left", warifu.Stored{Omitted: warifu.RanUnprotected}, 410, &responseGone, ""},
		{"a broken status", warifu.Stored{Outcome: warifu.Succeeded, Metadata: change(metaStatus, "99")}, 410, &responseGone, ""},
		{"a broken header", warifu.Stored{Outcome: warifu.Succeeded, Metadata: change(metaHeader, "%")}, 410, &responseGone, ""},
	} {
		m := over(t, backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
			return warifu.Result{Stored: c.stored, Replayed: true, Accepted: true}, nil
		}), nil)
		w := post(m.Wrap(created()), "/orders", "x")
		wantReplay(t, w, true)
		omitted := ""
		if c.stored.Omitted != warifu.NotOmitted && c.is == nil {
			omitted = c.stored.Omitted.String()
		}
		if w.Code != c.status || w.Header().Get(headerOmitted) != omitted {
			t.Errorf("%s: %d %v", c.name, w.Code, w.Header())
		}
		if c.is != nil {
			wantProblem(t, w, c.is)
		} else if w.Body.String() != c.body {
			t.Errorf("%s: %q", c.name, w.Body)
		}
	}
}

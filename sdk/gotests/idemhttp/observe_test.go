package idemhttp_test

import (
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// In observe mode every handler runs, and the client only reports each run to the server.
func observingClient(srv *warifutest.Server) *warifu.Client {
	return srv.Client(warifu.WithObserve(true), warifu.WithLogger(slog.New(slog.DiscardHandler)))
}

// wantObserved closes the client, which sends all its reports.
func wantObserved(t *testing.T, c *warifu.Client, want warifu.ObserveStats) {
	t.Helper()
	if err := c.Close(); err != nil || c.Observed() != want {
		t.Errorf("stats = %+v, Close = %v; want %+v", c.Observed(), err, want)
	}
}

func TestEnforcingMiddlewareReplaysObservedResponses(t *testing.T) {
	t.Parallel()
	srv, h, form := warifutest.NewServer(t), createdHandler(), withHeader("Content-Type", "application/x-www-form-urlencoded")
	// The second form has the same fields in another order, and the third has other content.
	for _, step := range []struct {
		body string
		want warifu.ObserveStats
	}{{"a=1&b=2", warifu.ObserveStats{Recorded: 1}}, {"b=2&a=1", warifu.ObserveStats{Duplicates: 1}}, {"a=3", warifu.ObserveStats{Mismatches: 1}}} {
		c := observingClient(srv)
		if w := post(newMiddleware(t, c, nil).Wrap(h), "/orders", step.body, form); w.Code != http.StatusCreated || w.Body.String() != "created "+step.body {
			t.Errorf("observed response = %d %s, want the handler's 201", w.Code, w.Body)
		}
		wantObserved(t, c, step.want)
	}
	w := post(newMiddleware(t, srv.Client(), nil).Wrap(h), "/orders", "b=2&a=1", form)
	wantReplay(t, w, true)
	wantRuns(t, h, 3)
	if w.Body.String() != "created a=1&b=2" || w.Header().Get("Location") != "/orders/1" {
		t.Errorf("replay has headers %v and body %s, want the first observed response", w.Header(), w.Body)
	}
}

func TestObservingRefusesNoRequest(t *testing.T) {
	t.Parallel()
	c, large := observingClient(warifutest.NewServer(t)), strings.Repeat("x", 100)
	h := newMiddleware(t, c, func(c *idemhttp.Config) {
		c.RequestBytesMax, c.Previous = 10, &idemhttp.Previous{TrailingSlash: idemhttp.AppendSlash}
		c.Fingerprint = idemhttp.Fingerprint{Scheme: "s", Content: func(_ *http.Request, body []byte) ([]byte, error) {
			if string(body) == "panics" {
				panic("no content")
			}
			return nil, errors.New("no content")
		}}
	}).Wrap(createdHandler())
	for name, r := range map[string]struct {
		body string
		edit requestEdit
	}{
		"no key": {"x", func(r *http.Request) { r.Header.Del(headerKey) }}, "bad key": {"x", withKey(strings.Repeat("k", 2000))},
		"no caller": {"x", withHeader("X-Account", "")}, "gRPC": {"x", withHeader("Content-Type", "application/grpc")},
		"large": {large, withKey("k")}, "large and chunked": {large, func(r *http.Request) { r.ContentLength = -1 }},
		"fingerprint fails": {"x", withKey("k")}, "fingerprint panics": {"panics", withKey("k")},
	} {
		if w := post(h, "/orders", r.body, r.edit); w.Code != http.StatusCreated || w.Body.String() != "created "+r.body {
			t.Errorf("%s: response = %d %s, want the handler's 201", name, w.Code, w.Body)
		}
	}
	// All 8 requests count as unusable. The one whose fingerprint fails is still recorded.
	wantObserved(t, c, warifu.ObserveStats{Recorded: 1, Unusable: 8})
}

func TestObservedWebhooksAreStillAuthenticated(t *testing.T) {
	t.Parallel()
	eachEndpoint(t, func(t *testing.T, kind string) {
		t.Helper()
		srv := warifutest.NewServer(t)
		c := observingClient(srv)
		e := newEndpoint(t, kind, c)
		// Hook 1, its duplicate, hook 2, no delivery ID, and a wrong signature. The last argument is the total runs.
		e.want(t, e.postGitHub("1", "{}"), http.StatusOK, 1)
		e.want(t, e.postGitHub("1", "{}"), http.StatusOK, 2)
		e.want(t, e.postGitHub("2", "{}"), http.StatusOK, 3)
		e.want(t, e.postGitHub("1", "{}", withHeader("X-GitHub-Delivery", "")), http.StatusOK, 4)
		e.want(t, e.postGitHub("1", "{}", withHeader("X-Hub-Signature-256", "sha256="+hmacSignature(nil))), http.StatusForbidden, 4)
		unusable := map[string]uint64{"receiver": 1, "middleware": 2}[kind] // the middleware is mounted twice
		wantObserved(t, c, warifu.ObserveStats{Recorded: 2, Duplicates: 1, Unusable: unusable})
		// An enforcing endpoint treats both observed deliveries as duplicates.
		e = newEndpoint(t, kind, srv.Client())
		e.want(t, e.postGitHub("1", "{}"), http.StatusOK, 0)
		e.want(t, e.postGitHub("2", "{}"), http.StatusOK, 0)
	})
}

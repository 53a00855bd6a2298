package idemhttp_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A 502 leaves the outcome unknown. Under Hold, the key is then in doubt once its lease expires: retries
// are refused until an operator, who needs the event ID, resolves it.
func TestRequestInDoubtIsTraceableByEventIDWithoutSecrets(t *testing.T) {
	t.Parallel()
	var logs strings.Builder
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
		c.Logger, c.Principal = slog.New(slog.NewTextHandler(&logs, nil)), idemhttp.CookiePrincipal("sid")
	}, warifutest.Policy{Hold: true})
	app := m.Wrap(fixedResponseHandler(http.StatusBadGateway, ""))
	const target = "/pay/SECRET?token=SECRET"
	session := withHeader("Cookie", "sid=SECRET")
	id := post(app, target, "SECRET", session).Header().Get(headerEventID)
	srv.Clock.Advance(time.Hour)
	w := post(app, target, "SECRET", session)
	if d := wantProblem(t, w, &inDoubt); d.EventID != id || w.Header().Get(headerEventID) != id {
		t.Errorf("problem %+v with headers %v, want event ID %s", d, w.Header(), id)
	}
	record := srv.Lookup(consumer, id)
	if record.Description != (warifu.Description{Operation: "POST /pay/*", Reference: "k1"}) {
		t.Errorf("description = %+v, want the masked route and the key", record.Description)
	}
	if strings.Count(logs.String(), "event_id="+id) != 2 || strings.Contains(fmt.Sprint(record, &logs), "SECRET") {
		t.Errorf("want two log lines with the event ID, and no secret:\n%s%+v", &logs, record)
	}
}

func TestPanicResponseAndLogHaveTheEventID(t *testing.T) {
	t.Parallel()
	var logs strings.Builder
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Logger = slog.New(slog.NewTextHandler(&logs, nil)) })
	w := post(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() { http.Error(w, fmt.Sprint(recover()), http.StatusInternalServerError) }()
		m.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("bug") })).ServeHTTP(w, r)
	}), "/orders", "")
	if id := idemhttp.EventID("acme", http.MethodPost, "/orders", "k1"); w.Header().Get(headerEventID) != id || !strings.Contains(logs.String(), id) {
		t.Errorf("headers %v and log %s, want the event ID in both", w.Header(), &logs)
	}
}

// A description shows operators which request a record belongs to. It masks path segments that
// may be secret, and omits a key that contains a credential.
func TestRecordDescriptionHasTheRouteAndKeyButNoSecrets(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	for _, c := range []struct {
		pattern, path    string // of the mux and of the request
		route, reference string // the expected description
		change           func(*idemhttp.Config)
	}{
		{"POST example.com/users/{name}/{$}", "/users/ann/", "/users/{name}/", "k1", nil},
		{"/hooks/S3cret", "/hooks/S3cret", "/hooks/*", "k1", nil},
		{"/api/", "/api/orders/7", "/api/orders/*", "k1", nil},
		{"/{rest...}", "/orders/7", "/orders/*", "k1", nil},
		{"/", "/omit", "/omit", "", func(c *idemhttp.Config) { c.OmitKey = true }},
		{"/", "/credential", "/credential", "", func(c *idemhttp.Config) {
			c.Key = idemhttp.Composite(idemhttp.Header("authorization"), idemhttp.Header(headerKey))
		}},
		{"/", "/Pay/7?token=a", "/Pay/7", "k1", func(c *idemhttp.Config) { c.Route = func(r *http.Request) string { return r.RequestURI } }},
	} {
		mux := http.NewServeMux()
		mux.Handle(c.pattern, newMiddleware(t, srv.Client(), c.change).Wrap(createdHandler()))
		id := post(mux, c.path, "", withHeader("Authorization", "Bearer a")).Header().Get(headerEventID)
		if got := srv.Lookup(consumer, id).Description; got != (warifu.Description{Operation: "POST " + c.route, Reference: c.reference}) {
			t.Errorf("%s: description = %+v, want POST %s with reference %q", c.path, got, c.route, c.reference)
		}
	}
}

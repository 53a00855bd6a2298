package idemhttp_test

import (
	"context"
	"database/sql"
	"net/http"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/shared/cors"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestSessionCookieIsTheCaller(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Principal = idemhttp.CookiePrincipal("sid") })
	app := m.Wrap(createdHandler())
	post(app, "/orders", "x", withHeader("Cookie", "sid=a; _ga=1"))
	wantReplay(t, post(app, "/orders", "x", withHeader("Cookie", "_ga=2; sid=a")), true)
	wantReplay(t, post(app, "/orders", "x", withHeader("Cookie", "sid=b; _ga=1")), false)
	wantProblem(t, post(app, "/orders", "x"), &callerUnknown)
}

func TestScopeSeparatesHostsAndOrganizations(t *testing.T) {
	t.Parallel()
	// The three requests share a key. The map's keys are how many of them each scope tells apart.
	for runs, scope := range map[int32]idemhttp.Scope{1: {}, 2: {Host: true}, 3: {Host: true, Headers: []string{"X-Org"}}} {
		m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Scope = scope })
		h := createdHandler()
		for range 2 {
			post(m.Wrap(h), "/orders", "x")
			post(m.Wrap(h), "/orders", "x", onHost("b.example"))
			post(m.Wrap(h), "/orders", "x", withHeader("X-Org", "b"))
		}
		wantRuns(t, h, runs)
	}
}

// ServeMux redirects /orders to /orders/, as Django's APPEND_SLASH does.
func TestSlashRedirectRunsOnce(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.TrailingSlash = idemhttp.AppendSlash })
	h, mux := createdHandler(), http.NewServeMux()
	mux.Handle("POST /orders/", h)
	app := m.Wrap(mux)
	wantStatus(t, post(app, post(app, "/orders", "x").Header().Get("Location"), "x"), http.StatusCreated)
	wantStatus(t, post(app, "/orders", "x"), http.StatusCreated)
	wantProblem(t, post(app, "/orders", "y"), &keyReused)
	wantRuns(t, h, 1)
}

// changeEventIDSettings changes each setting that is part of the event ID, and keeps the old ones
// in Config.Previous.
func changeEventIDSettings(c *idemhttp.Config) {
	c.Previous = &idemhttp.Previous{Principal: c.Principal}
	c.Principal, c.Scope, c.TrailingSlash = idemhttp.CookiePrincipal("sid"), idemhttp.Scope{Host: true}, idemhttp.StripSlash
}

var signedIn = withHeader("Cookie", "sid=a")

// The file holds the event and completion in the stored format of commit bcf586f.
func TestResponseStoredByAnEarlierReleaseIsReplayed(t *testing.T) {
	t.Parallel()
	stored := readJSON[struct {
		Event      warifu.Event
		Completion warifu.Completion
	}](t, "testdata/stored-bcf586f.json")
	client := warifutest.NewServer(t).Client()
	if _, err := client.Do(t.Context(), stored.Event, func(context.Context, warifu.Grant) (warifu.Completion, error) {
		return stored.Completion, nil
	}); err != nil {
		t.Fatal(err)
	}
	for i, change := range []func(*idemhttp.Config){nil, changeEventIDSettings, func(c *idemhttp.Config) {
		c.TrailingSlash, c.OmitKey, c.RetryRedirects = idemhttp.AppendSlash, true, []string{"/login"}
	}} {
		for origin, allowed := range map[string]string{shopOrigin: shopOrigin, deniedOrigin: ""} {
			w := post(newMiddleware(t, client, change).Wrap(createdHandler()), "/orders/?a=1", "x", signedIn, withHeader("Origin", origin))
			wantStatus(t, w, http.StatusCreated)
			if h := w.Header(); w.Body.String() != "released" || h.Get(headerEventID) != stored.Event.ID || h.Get(cors.AllowOrigin) != allowed {
				t.Errorf("configuration %d, %s: headers %v, body %s; want the stored body and event ID, with CORS only for the shop", i, origin, h, w.Body)
			}
		}
	}
}

// Release 0.2.0 stored no host, and stored a 307, which may have followed an effect.
func TestRedirectStoredWithoutAHostIsReplayedOnEveryHost(t *testing.T) {
	t.Parallel()
	stored := readJSON[struct {
		Event      warifu.Event
		Completion warifu.Completion
	}](t, "testdata/stored-bcf586f.json")
	stored.Completion.Metadata[metaStatus] = "307"
	m, srv := newMiddlewareAndServer(t, nil)
	if _, err := srv.Client().Do(t.Context(), stored.Event, func(context.Context, warifu.Grant) (warifu.Completion, error) {
		return stored.Completion, nil
	}); err != nil {
		t.Fatal(err)
	}
	for _, host := range []string{"a.example", "b.example"} {
		wantStatus(t, post(m.Wrap(createdHandler()), "/orders/?a=1", "x", onHost(host)), http.StatusTemporaryRedirect)
	}
}

func TestHandlerThatRemovesForwardedHeadersKeepsItsRetries(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	app := m.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { r.Header.Del("X-Forwarded-Host") }))
	for i := range 2 {
		wantReplay(t, post(app, "/orders", "x", withHeader("X-Forwarded-Host", "north.example")), i > 0)
	}
}

func TestOverlongHostDoesNotPreventStoring(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	for i := range 2 {
		w := post(m.Wrap(createdHandler()), "/orders", "x", onHost(strings.Repeat("a", 5000)))
		wantStatus(t, w, http.StatusCreated)
		wantReplay(t, w, i > 0)
	}
}

// With Config.Previous, a key used before the change is found under its old event ID. New keys get
// the new ID, so they still replay after Previous is removed.
func TestPreviousSettingsKeepOldKeysReplaying(t *testing.T) {
	t.Parallel()
	run := func(t *testing.T, _ *sql.DB, backend idemhttp.Backend) {
		t.Helper()
		h := createdHandler()
		post(newMiddleware(t, backend, nil).Wrap(h), "/orders/", "x")
		during := newMiddleware(t, backend, changeEventIDSettings).Wrap(h)
		after := newMiddleware(t, backend, func(c *idemhttp.Config) { changeEventIDSettings(c); c.Previous = nil }).Wrap(h)
		wantReplay(t, post(during, "/orders/", "x", signedIn), true)
		wantProblem(t, post(during, "/orders/", "y", signedIn), &keyReused)
		for _, host := range []string{"a.example", "b.example"} {
			for i, app := range []http.Handler{during, during, after} {
				wantReplay(t, post(app, "/orders/", host, signedIn, withKey("new"), onHost(host)), i > 0)
			}
		}
		wantStatus(t, post(during, "/orders/", "x", signedIn, withKey("only a cookie"), withHeader("X-Account", "")), http.StatusCreated)
		// The handler ran for the old key, for "new" on each of two hosts, and for "only a cookie".
		wantRuns(t, h, 4)
	}
	run(t, nil, warifutest.NewServer(t).Client())
	onEachDatabase(t, run)
}

// Under its previous ID, a key in flight blocks the retry and a released key runs. If the lookup
// fails, the request fails closed.
func TestUnfinishedKeyStaysUnderItsPreviousEventID(t *testing.T) {
	t.Parallel()
	before, srv := newMiddlewareAndServer(t, nil)
	// A 502 leaves the key "unknown" in flight, and a 429 releases the default key.
	post(before.Wrap(fixedResponseHandler(http.StatusBadGateway, "")), "/orders", "x", withKey("unknown"))
	post(before.Wrap(fixedResponseHandler(http.StatusTooManyRequests, "")), "/orders", "x")
	h, m := createdHandler(), newMiddleware(t, srv.Client(), changeEventIDSettings)
	app := m.Wrap(m.Wrap(h)) // the inner Wrap must recognize a grant under the previous ID
	wantProblem(t, post(app, "/orders", "x", signedIn, withKey("unknown")), &inFlight)
	wantStatus(t, post(app, "/orders", "x", signedIn), http.StatusCreated)
	wantReplay(t, post(before.Wrap(h), "/orders", "x"), true)

	defer srv.Unavailable(1000, warifutest.CallLookup).End()
	wantProblem(t, post(app, "/orders", "x", signedIn), &unavailable)
	wantRuns(t, h, 1)
}

func TestNewRejectsInvalidScopesAndRedirects(t *testing.T) {
	t.Parallel()
	for _, c := range []idemhttp.Config{
		{Scope: idemhttp.Scope{Headers: []string{"X Org"}}},
		{TrailingSlash: idemhttp.AppendSlash + 1},
		{Previous: &idemhttp.Previous{Scope: idemhttp.Scope{Headers: []string{""}}}},
		{RetryRedirects: []string{""}},
		{RetryRedirects: []string{"sso.example/login"}},
		{RetryRedirects: []string{"/login?next=/"}},
		{RetryRedirects: []string{"/login/*"}},
	} {
		c.Backend, c.Consumer, c.Principal = completionLosingBackend(nil), consumer, principalFromAccountHeader
		if _, err := idemhttp.New(c); err == nil {
			t.Errorf("New accepted %+v", c)
		}
	}
}

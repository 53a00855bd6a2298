package idemhttp_test

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/shared/cors"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// ruleVectors is sdk/vectors/http-rules.json, which every SDK's middleware must follow.
type ruleVectors struct {
	Format   int
	EventIDs []struct {
		Name, Host, Path string
		Headers          http.Header
		Stripe           bool
		ScopeHost        bool     `json:"scope_host"`
		ScopeHeaders     []string `json:"scope_headers"`
		TrailingSlash    string   `json:"trailing_slash"`
		EventID          string   `json:"event_id"`
	} `json:"event_ids"`
	Routes    []struct{ Path, Route string }
	Cookies   []struct{ Cookie, Principal string }
	Redirects []struct {
		RetryRedirects []string `json:"retry_redirects"`
		TrailingSlash  string   `json:"trailing_slash"`
		FinalStatuses  []int    `json:"final_statuses"`
		Path, Location string
		Status         int
		Released       bool // the response is not stored, so a retry runs
	}
	Hosts []struct {
		First, Retry      map[string]string // request headers
		ReplayAcrossHosts bool              `json:"replay_across_hosts"`
		Replayed          bool
	}
	Headers []struct {
		AllowHeaders []string `json:"allow_headers"`
		Name         string
		Stored       bool
	}
	CORS []struct {
		Stored, Origin string // the stored Access-Control-Allow-Origin, and the retry's Origin
		Kept           bool   // the replay has the stored CORS headers
	}
}

var slashes = map[string]idemhttp.TrailingSlash{"strip": idemhttp.StripSlash, "append": idemhttp.AppendSlash}

func readJSON[T any](t *testing.T, path string) (value T) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&value); err != nil {
		t.Fatal(err)
	}
	return value
}

func readRules(t *testing.T) ruleVectors {
	t.Helper()
	r := readJSON[ruleVectors](t, "../../vectors/http-rules.json")
	if r.Format != 1 {
		t.Fatalf("unknown format %d", r.Format)
	}
	return r
}

func onHost(host string) requestEdit { return func(r *http.Request) { r.Host = host } }

func TestEventIDsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	client := warifutest.NewServer(t).Client()
	for _, v := range readRules(t).EventIDs {
		m := newMiddleware(t, client, func(c *idemhttp.Config) {
			c.Scope, c.TrailingSlash, c.Stripe = idemhttp.Scope{Host: v.ScopeHost, Headers: v.ScopeHeaders}, slashes[v.TrailingSlash], v.Stripe
		})
		w := post(m.Wrap(createdHandler()), v.Path, "", onHost(v.Host), func(r *http.Request) { maps.Copy(r.Header, v.Headers) })
		if got := w.Header().Get(headerEventID); got != v.EventID {
			t.Errorf("%s: event ID %s, want %s", v.Name, got, v.EventID)
		}
	}
}

func TestRouteDescriptionsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, nil)
	for _, v := range readRules(t).Routes {
		id := post(m.Wrap(createdHandler()), v.Path, "").Header().Get(headerEventID)
		if got := srv.Lookup(consumer, id).Description.Operation; got != "POST "+v.Route {
			t.Errorf("%s is described as %q, want %s", v.Path, got, v.Route)
		}
	}
}

func TestCookiePrincipalsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	for _, v := range readRules(t).Cookies {
		got, err := idemhttp.CookiePrincipal("sid")(&http.Request{Header: http.Header{"Cookie": {v.Cookie}}})
		if got != v.Principal || (err != nil) != (v.Principal == "") {
			t.Errorf("%s: got %q, %v; want %q", v.Cookie, got, err, v.Principal)
		}
	}
}

// A redirect to a login page or to the canonical path releases the key, so that the retry runs.
func TestRedirectsReleaseTheKeyAsInTheSharedVectors(t *testing.T) {
	t.Parallel()
	client := warifutest.NewServer(t).Client()
	for i, v := range readRules(t).Redirects {
		h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", v.Location)
			w.WriteHeader(v.Status)
		}}
		app := newMiddleware(t, client, func(c *idemhttp.Config) {
			c.RetryRedirects, c.TrailingSlash, c.FinalStatuses = v.RetryRedirects, slashes[v.TrailingSlash], v.FinalStatuses
		}).Wrap(h)
		for range 2 {
			w := post(app, v.Path, "", onHost("api.example"), withKey(strconv.Itoa(i)))
			wantStatus(t, w, v.Status)
			if v.Released && w.Header().Get(headerExpires) != "" {
				t.Errorf("%+v: a released key has an expiry", v)
			}
		}
		if runs := h.runs.Load(); (runs == 2) != v.Released {
			t.Errorf("%+v: %d runs, want 2 if released and 1 otherwise", v, runs)
		}
	}
}

func TestResponsesStayOnTheirHostAsInTheSharedVectors(t *testing.T) {
	t.Parallel()
	client := warifutest.NewServer(t).Client()
	for i, v := range readRules(t).Hosts {
		h := createdHandler()
		app := newMiddleware(t, client, func(c *idemhttp.Config) { c.ReplayAcrossHosts = v.ReplayAcrossHosts }).Wrap(h)
		send := func(headers map[string]string) *httptest.ResponseRecorder {
			return post(app, "/orders", "x", withKey(strconv.Itoa(i)), onHost(headers["Host"]), func(r *http.Request) {
				for name, value := range headers {
					r.Header.Set(name, value)
				}
			})
		}
		send(v.First)
		retry := send(v.Retry)
		if replayed := retry.Code == http.StatusCreated; replayed != v.Replayed {
			t.Errorf("%+v: the retry got %d %s", v, retry.Code, retry.Body)
		} else if !replayed {
			wantProblem(t, retry, &hostMismatch)
		}
		wantReplay(t, retry, v.Replayed)
		wantReplay(t, send(v.First), true)
		wantRuns(t, h, 1)
	}
}

func TestHeadersAreStoredAsInTheSharedVectors(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	client := srv.Client()
	for i, v := range readRules(t).Headers {
		h := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(v.Name, "value") })
		app := newMiddleware(t, client, func(c *idemhttp.Config) { c.AllowHeaders = v.AllowHeaders }).Wrap(h)
		first := post(app, "/new", "", withKey(strconv.Itoa(i))).Header()
		record := srv.Lookup(consumer, first.Get(headerEventID))
		if stored := strings.Contains(record.Stored.Metadata[metaHeader], "value"); stored != v.Stored || first.Get(v.Name) == "" {
			t.Errorf("%+v: sent %v and stored %v", v, first, record.Stored.Metadata)
		}
		post(newMiddleware(t, client, func(c *idemhttp.Config) { c.AllowHeaders = []string{v.Name} }).Wrap(h), "/earlier", "", withKey(strconv.Itoa(i)))
		for _, path := range []string{"/new", "/earlier"} {
			if replay := post(app, path, "", withKey(strconv.Itoa(i))).Header(); (replay.Get(v.Name) != "") != v.Stored {
				t.Errorf("%+v: the replay of %s has %v", v, path, replay)
			}
		}
	}
}

func TestReplayKeepsCORSHeadersAsInTheSharedVectors(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	for _, v := range readRules(t).CORS {
		granted := http.Header{cors.AllowOrigin: {v.Stored}, cors.AllowCredentials: {"true"}, cors.ExposeHeaders: {"X-Order"}}
		app := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { maps.Copy(w.Header(), granted) }))
		post(app, "/orders", "", withKey(v.Stored))
		w := post(app, "/orders", "", withKey(v.Stored), withHeader("Origin", v.Origin))
		wantReplay(t, w, true)
		for name := range granted {
			if got := w.Header().Get(name); (got == granted.Get(name)) != v.Kept {
				t.Errorf("%+v: %s = %q, want the stored value exactly if Kept", v, name, got)
			}
		}
	}
}

package idemhttp_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

const (
	shopOrigin    = "https://shop.example"
	partnerOrigin = "https://partner.example"
	deniedOrigin  = "https://other.example"
)

// appCORS allows the shop with credentials, and the partner without.
func appCORS(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Add("Vary", "Origin")
		switch r.Header.Get("Origin") {
		case shopOrigin:
			h.Set("Access-Control-Allow-Origin", shopOrigin)
			h.Set("Access-Control-Allow-Credentials", "true")
			if r.Method != http.MethodOptions {
				h.Set("Access-Control-Expose-Headers", "X-Margin")
			}
		case partnerOrigin:
			h.Set("Access-Control-Allow-Origin", partnerOrigin)
		}
		if r.Method != http.MethodOptions {
			next.ServeHTTP(w, r)
		}
	})
}

func preflight(app http.Handler, method, path, origin string) {
	post(app, path, "", withHeader("Origin", origin), withHeader("Access-Control-Request-Method", method),
		func(r *http.Request) { r.Method = http.MethodOptions })
}

// headerNamesIn returns the names that a comma-separated header lists.
func headerNamesIn(h http.Header, header string) []string {
	return strings.FieldsFunc(strings.Join(h.Values(header), ","), func(r rune) bool { return r == ',' || r == ' ' })
}

// wantAppCORS checks that the response has the CORS headers that appCORS gives to origin, and also
// exposes the middleware's Retry-After.
func wantAppCORS(t *testing.T, w *httptest.ResponseRecorder, origin string) {
	t.Helper()
	h, allowed := w.Header(), []string{origin}
	if origin == deniedOrigin {
		allowed = nil
	}
	exposed := headerNamesIn(h, "Access-Control-Expose-Headers")
	if !slices.Equal(h["Access-Control-Allow-Origin"], allowed) ||
		(h.Get("Access-Control-Allow-Credentials") == "true") != (origin == shopOrigin) ||
		w.Code < 400 && slices.Contains(exposed, "X-Margin") != (origin == shopOrigin) ||
		!slices.Contains(exposed, "Retry-After") ||
		allowed != nil && !slices.Contains(headerNamesIn(h, "Vary"), "Origin") {
		t.Errorf("status %d for %s has headers %v, want those of appCORS and Retry-After exposed", w.Code, origin, h)
	}
}

// Replays and the middleware's own errors need the CORS headers of the current origin. The CORS
// handler may be outside the middleware, inside it, or set in Config.CORS.
func TestReplaysAndErrorsHaveTheApplicationsCORSHeaders(t *testing.T) {
	t.Parallel()
	for _, side := range []string{"outside", "inside", "configured"} {
		t.Run(side, func(t *testing.T) {
			t.Parallel()
			m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
				if side == "configured" {
					c.CORS = appCORS
				}
			})
			h := &countingHandler{}
			app := m.Wrap(appCORS(h))
			if side == "outside" {
				app = appCORS(m.Wrap(h))
			}
			send := func(origin, body string, status int, edits ...requestEdit) {
				if side != "configured" { // with Config.CORS, this replica need not have seen the preflight
					preflight(app, http.MethodPost, "/orders", origin)
				}
				w := post(app, "/orders", body, append(edits, withHeader("Origin", origin))...)
				wantStatus(t, w, status)
				wantAppCORS(t, w, origin)
			}
			h.handle = func(w http.ResponseWriter, _ *http.Request) {
				send(shopOrigin, "x", http.StatusConflict) // a duplicate while the first request is in flight
				w.Header().Add("Access-Control-Expose-Headers", "X-Order")
				w.Header().Add("Vary", "Accept")
				w.WriteHeader(http.StatusCreated)
			}
			// Each origin gets the response or its replay, an error for other content, and one for an empty key.
			for _, origin := range []string{shopOrigin, partnerOrigin, deniedOrigin, shopOrigin} {
				send(origin, "x", http.StatusCreated)
				send(origin, "y", http.StatusUnprocessableEntity)
				send(origin, "x", http.StatusBadRequest, withKey(""))
			}
			replayed := post(app, "/orders", "x", withHeader("Origin", shopOrigin)).Header()
			if !slices.Contains(headerNamesIn(replayed, "Access-Control-Expose-Headers"), "X-Order") {
				t.Errorf("the replay lost the handler's exposed header: %v", replayed)
			}
			wantRuns(t, h, 1)
		})
	}
}

func TestStoredCORSHeadersApplyOnlyToTheirOriginAndPolicy(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.AllowHeaders = []string{"Location"} })
	h := createdHandler()
	post(m.Wrap(appCORS(h)), "/orders", "x", withHeader("Origin", shopOrigin))
	replica := newMiddleware(t, srv.Client(), nil).Wrap(appCORS(h))
	for _, origin := range []string{shopOrigin, deniedOrigin} {
		wantAppCORS(t, post(replica, "/orders", "x", withHeader("Origin", origin)), origin)
	}
	revoked := newMiddleware(t, srv.Client(), func(c *idemhttp.Config) {
		c.CORS = func(next http.Handler) http.Handler { return next }
	})
	if got := post(revoked.Wrap(h), "/orders", "x", withHeader("Origin", shopOrigin)).Header(); got.Get("Access-Control-Allow-Origin") != "" {
		t.Errorf("a stored permission overrode the current policy: %v", got)
	}
	wantRuns(t, h, 1)
}

// The middleware caches the application's preflight responses, to put CORS headers on its own errors.
func TestPreflightCacheIsPerRouteRevocableAndBounded(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	app := m.Wrap(appCORS(createdHandler()))
	// allowed reports whether the error for an empty key has the CORS permission.
	allowed := func(path string) bool {
		return post(app, path, "", withKey(""), withHeader("Origin", shopOrigin)).Header().Get("Access-Control-Allow-Origin") != ""
	}
	preflight(app, http.MethodGet, "/private", shopOrigin)
	preflight(app, http.MethodPost, "/orders", shopOrigin)
	if !allowed("/orders") || allowed("/private") {
		t.Error("a preflight must apply to its own method and path only")
	}
	preflight(m.Wrap(http.NotFoundHandler()), http.MethodPost, "/orders", shopOrigin)
	if allowed("/orders") {
		t.Error("a permission outlived a preflight that denied it")
	}
	const corsEntriesMax = 1024
	for i := range 2 * corsEntriesMax {
		preflight(app, http.MethodPost, "/orders/"+strconv.Itoa(i), shopOrigin)
	}
	if n := idemhttp.CachedPreflights(m); n != corsEntriesMax {
		t.Errorf("%d entries, want %d", n, corsEntriesMax)
	}
}

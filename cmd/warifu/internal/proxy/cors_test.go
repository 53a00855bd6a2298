package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/warifutest"
)

const (
	shopOrigin = "https://app.example"
	fromShop   = "Origin: " + shopOrigin
)

// allowOrigin is an application's CORS middleware. Like many, it lists the exposed headers only on
// actual responses.
func allowOrigin(origin string, next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if h := w.Header(); r.Header.Get("Origin") == origin {
			h.Set("Access-Control-Allow-Origin", origin)
			h.Set("Access-Control-Allow-Credentials", "true")
			if r.Method == http.MethodOptions {
				h.Set("Access-Control-Allow-Headers", "Authorization, Idempotency-Key")
				h.Set("Access-Control-Max-Age", "600")
			} else {
				h.Set("Access-Control-Expose-Headers", "X-Order")
			}
		}
		if r.Method != http.MethodOptions {
			next.ServeHTTP(w, r)
		}
	}
}

// sendAndGetHeader returns the status and one header of the response.
func (r *proxyFixture) sendAndGetHeader(name, target, body string, headers ...string) string {
	r.t.Helper()
	_, reader := r.startRequest(target, body, headers...)
	response, err := http.ReadResponse(reader, nil)
	must(r.t, err)
	_, err = io.Copy(io.Discard, response.Body)
	must(r.t, err)
	must(r.t, response.Body.Close())
	return fmt.Sprintf("%d %s", response.StatusCode, strings.Join(response.Header.Values(name), ", "))
}

func (r *proxyFixture) sendAndGetAllowOrigin(target, body string, headers ...string) string {
	r.t.Helper()
	return r.sendAndGetHeader("Access-Control-Allow-Origin", target, body, headers...)
}

// The proxy sends its own preflight, because the browser's may have gone through another proxy.
// The last argument of wantResponseAndRuns counts all requests to the service, including preflights.
func TestProxyErrorsAndReplaysUseTheServicesCORSPolicy(t *testing.T) {
	t.Parallel()
	r := newProxyFixture(t, fixtureOptions{}, func(w http.ResponseWriter, r *http.Request) {
		if h := r.Header; r.Method == http.MethodOptions {
			got := fmt.Sprint(r.Host, r.RequestURI, r.ContentLength, h["Authorization"], h["Cookie"], h["X-Forwarded-Proto"], h["Access-Control-Request-Method"])
			if got != "shop.example/pay0 [] [] [https] [POST]" {
				t.Errorf("preflight = %s, want the host, path and protocol without the query, body or credentials", got)
			}
		}
		allowOrigin(shopOrigin, respondOK)(w, r)
	})
	const rest = keyHeader + "\r\n" + asAlice + "\r\nCookie: s=1\r\nX-Forwarded-Proto: https"
	// The first request has no Origin. Reusing its key with another body (422) makes the proxy send a
	// preflight, whose result it caches for that origin.
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay?n=1", "x", rest), "200 ", 1)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay?n=1", "y", rest, fromShop), "422 "+shopOrigin, 2)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay?n=1", "x", rest, fromShop), "200 "+shopOrigin, 2)
	r.wantResponseAndRuns(r.sendAndGetHeader("Vary", "POST /pay?n=1", "y", rest, fromShop), "422 Origin", 2)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay?n=1", "x", rest, "Origin: https://other.example"), "200 ", 3)
}

func TestProxySendsNoPreflightThatABrowserWouldNot(t *testing.T) {
	t.Parallel()
	r := newProxyFixture(t, fixtureOptions{routes: `routes:
  - {path: /hook, webhook: github, secret_files: [` + writeFile(t, "secret") + `]}
  - {path: /pay, require_key: true}`}, allowOrigin(shopOrigin, respondOK))
	// A webhook, a same-origin request and a simple request need no preflight. A JSON request does.
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /hook", "x", keyHeader, fromShop), "403 ", 0)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "x", keyHeader, "Origin: http://shop.example"), "403 ", 0)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "x", keyHeader, fromShop, "Sec-Fetch-Site: same-origin"), "403 ", 0)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "x", fromShop, "Content-Type: text/plain; charset=utf-8"), "400 ", 0)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "x", fromShop, "Content-Type: application/json"), "400 "+shopOrigin, 1)
}

func TestProxyAddsNoCORSHeadersToTheServicesResponses(t *testing.T) {
	t.Parallel()
	r := newProxyFixture(t, fixtureOptions{}, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodOptions {
			w.Header().Set("Access-Control-Allow-Origin", "*")
		}
	})
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("OPTIONS /pay", "", fromShop, "Access-Control-Request-Method: POST"), "200 *", 1)
	r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "x", keyHeader, asAlice, fromShop), "200 ", 2)
}

func TestCachedCORSPolicyExpiresUnlessTheServiceIsDown(t *testing.T) {
	t.Parallel()
	var app atomic.Value
	app.Store(allowOrigin(shopOrigin, respondOK))
	runOnVirtualTime(t, warifutest.Policy{}, nil, func(w http.ResponseWriter, r *http.Request) {
		current, _ := app.Load().(http.HandlerFunc)
		current(w, r)
	}, func(r *virtualFixture) {
		// The proxy learns the policy from a browser's preflight. Its own 403 is for the missing credentials.
		r.wantResponseAndRuns(r.sendAndGetAllowOrigin("OPTIONS /pay", "", fromShop, "Access-Control-Request-Method: POST"), "200 "+shopOrigin, 1)
		r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "", keyHeader, fromShop), "403 "+shopOrigin, 1)
		// The cached policy has expired, but the service hangs, so the proxy keeps using it.
		time.Sleep(time.Hour)
		app.Store(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "", keyHeader, fromShop), "403 "+shopOrigin, 2)
		// The service responds again, and no longer allows the origin.
		app.Store(allowOrigin("https://new.example", respondOK))
		r.wantResponseAndRuns(r.sendAndGetAllowOrigin("POST /pay", "", keyHeader, fromShop), "403 ", 3)
	})
}

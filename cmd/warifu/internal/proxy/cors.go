package proxy

import (
	"context"
	"mime"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/cors"
)

const (
	corsMaxAge       = time.Minute
	corsEntriesMax   = 4096
	preflightTimeout = 2 * time.Second
	preflightsMax    = 16
)

// corsPolicy applies the service's CORS policy to responses that the service did not write. It
// learns the policy from preflight responses, so the proxy has no list of origins of its own.
type corsPolicy struct {
	transport  http.RoundTripper
	upstream   *url.URL
	preflights chan struct{} // bounds the preflights that the proxy itself sends
	answers    *cors.Cache
}

func newCORSPolicy(transport http.RoundTripper, upstream *url.URL) *corsPolicy {
	return &corsPolicy{transport: transport, upstream: upstream, preflights: make(chan struct{}, preflightsMax), answers: cors.NewCache(corsEntriesMax)}
}

// allow adds the headers that let the page that sent r read the response, if the service allows it.
func (p *corsPolicy) allow(h http.Header, r *http.Request) {
	if h.Get(cors.AllowOrigin) != "" {
		return // the middleware knows the service's answer to this origin
	}
	preflight := p.preflightFor(r)
	key := cors.NewKey(preflight, r.Method, preflight.URL.EscapedPath())
	p.refresh(key, preflight)
	if !slices.Contains(h["Vary"], "Origin") {
		h.Add("Vary", "Origin")
	}
	p.answers.Get(key).Allow(h, r.Header.Get("Origin"))
}

// preflightFor returns the upstream preflight for r. Like a browser's, it has no credentials.
func (p *corsPolicy) preflightFor(r *http.Request) *http.Request {
	target := *r.URL
	out := &http.Request{
		Method: http.MethodOptions, URL: &target,
		Header: http.Header{"Origin": {r.Header.Get("Origin")}, cors.RequestMethod: {r.Method}},
	}
	rewrite(&httputil.ProxyRequest{In: r, Out: out}, p.upstream)
	out.URL.RawQuery = ""
	return out.WithContext(r.Context())
}

// refresh sends the preflight unless its answer is recent. On failure the last answer stays, so
// that a page can read the 502 that reports the failure.
func (p *corsPolicy) refresh(key cors.Key, preflight *http.Request) {
	recent := func() bool { return time.Now().Before(p.answers.Get(key).Expires) }
	if recent() {
		return
	}
	ctx, cancel := context.WithTimeout(preflight.Context(), preflightTimeout)
	defer cancel()
	select {
	case p.preflights <- struct{}{}:
		defer func() { <-p.preflights }()
	case <-ctx.Done():
		return
	}
	if recent() { // another request asked while this one waited
		return
	}
	if response, err := p.transport.RoundTrip(preflight.WithContext(ctx)); err == nil {
		p.learn(response)
		_ = response.Body.Close() // only the headers matter
	}
}

// learn remembers the service's response if it answers a preflight.
func (p *corsPolicy) learn(response *http.Response) {
	r := response.Request
	if r.Method != http.MethodOptions || r.Header.Get(cors.RequestMethod) == "" || response.StatusCode >= http.StatusInternalServerError {
		return
	}
	var answer cors.Permission
	if response.StatusCode < http.StatusMultipleChoices {
		answer = cors.PermissionFor(r.Header.Get("Origin"), response.Header)
	}
	answer.Credentials = answer.Credentials && answer.Origin // browsers reject credentials with the wildcard
	answer.Expires = time.Now().Add(corsMaxAge)
	p.answers.Put(cors.NewKey(r, r.Header.Get(cors.RequestMethod), r.URL.EscapedPath()), answer)
}

// wasPreflighted reports whether a browser sends a preflight before r. The proxy repeats only such
// preflights, because a handler that never gets one may ignore the method and act on it.
func wasPreflighted(r *http.Request, keyHeader string) bool {
	origin := r.Header.Get("Origin")
	if origin == "" || strings.HasSuffix(origin, "://"+r.Host) || r.Header.Get("Sec-Fetch-Site") == "same-origin" || r.Method == http.MethodOptions {
		return false
	}
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return r.Header.Get(keyHeader) != "" || r.Header.Get("Authorization") != "" ||
		!slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodPost}, r.Method) ||
		!slices.Contains([]string{"", "text/plain", "application/x-www-form-urlencoded", "multipart/form-data"}, mediaType)
}

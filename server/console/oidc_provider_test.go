package console

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/server/interceptor"
)

// Throttled sign-ons do not reach the provider.
func TestRepeatedFailedSignOnsAreThrottled(t *testing.T) {
	t.Parallel()
	s := newSignOnFixture(t)
	for i := range interceptor.FailuresPerMinute + 3 {
		want := map[bool]int{true: http.StatusForbidden, false: http.StatusTooManyRequests}[i < interceptor.FailuresPerMinute]
		if got := s.callback(s.state, s.cookie, "bad").Code; got != want {
			t.Fatalf("sign-on %d: status %d, want %d", i, got, want)
		}
	}
	// The OAuth client tries both ways of sending its secret until one succeeds.
	if n := s.issuer.exchanges.Load(); n > 2*interceptor.FailuresPerMinute {
		t.Errorf("the provider got %d token requests, want at most two per unthrottled sign-on", n)
	}
	s.now = s.now.Add(time.Minute)
	if got := s.callback(s.state, s.cookie, s.code).Code; got != http.StatusFound {
		t.Errorf("in the next minute: status %d, want 302", got)
	}
}

// A failed discovery is retried only after discoveryBackoff, and a successful one is cached.
func TestDiscoveryIsSharedCachedAndBackedOff(t *testing.T) {
	t.Parallel()
	p := newIssuer(t)
	r := newFixture(t, "")
	r = r.anotherServer(t, func(c *Config) {
		c.SignOn = &SignOn{Issuer: p.URL, ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []Grant{{"g", r.keyRows["viewer"].ID}}, Scopes: []string{"email"}}
	})
	start := func() *httptest.ResponseRecorder { return r.do(http.MethodGet, "/console/oidc/start", "") }
	p.down.Store(true)
	var wait sync.WaitGroup
	for range 20 {
		wait.Go(func() {
			if w := start(); w.Code != http.StatusBadGateway {
				t.Errorf("provider down: response %d %s, want 502", w.Code, w.Body)
			}
		})
	}
	wait.Wait()
	if n := p.discoveries.Load(); n != 1 {
		t.Errorf("%d discovery requests for 20 concurrent sign-ons, want 1", n)
	}
	p.down.Store(false)
	if w := start(); w.Code != http.StatusBadGateway {
		t.Errorf("within the backoff: status %d, want 502", w.Code)
	}
	r.now = r.now.Add(discoveryBackoff)
	for range 3 {
		w := start()
		if to, err := url.Parse(w.Header().Get("Location")); w.Code != http.StatusFound || err != nil || to.Query().Get("scope") != "openid email" {
			t.Errorf("after the backoff: response %d %v, want a redirect with the scopes openid and email", w.Code, w.Header())
		}
	}
	if n := p.discoveries.Load(); n != 2 {
		t.Errorf("%d discovery requests in total, want 2", n)
	}
}

func TestHungProviderEndpointTimesOut(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/.well-known/openid-configuration", "/token", "/keys"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			s := newSignOnFixture(t)
			s = &signOnFixture{fixture: s.anotherServer(t), issuer: s.issuer, state: s.state, cookie: s.cookie, code: s.code} // a new server has nothing cached
			if got := s.console.signOn.provider.http.Timeout; got != providerTimeout {
				t.Errorf("timeout = %v, want %v", got, providerTimeout)
			}
			s.console.signOn.provider.http.Timeout = 50 * time.Millisecond
			s.issuer.hangs.Store(&path)
			if w := s.callback(s.state, s.cookie, s.code); w.Code != http.StatusForbidden {
				t.Errorf("status %d, want 403", w.Code)
			}
		})
	}
}

// A name that is too long, or that would be ambiguous in the audit log, is refused (want "").
func TestPersonIsTheVerifiedEmailOrElseTheSubject(t *testing.T) {
	t.Parallel()
	email := func(x any) map[string]any { return map[string]any{"email": x, "email_verified": true} }
	for _, row := range []struct {
		claims        map[string]any
		subject, want string
	}{
		{email("a@b"), "sub", "a@b"},
		{map[string]any{"email": "a@b", "email_verified": false}, "sub", "sub"},
		{map[string]any{"email": "a@b"}, "sub", "sub"},
		{email(5), "sub", "sub"},
		{nil, strings.Repeat("s", personMax), strings.Repeat("s", personMax)},
		{nil, strings.Repeat("s", personMax+1), ""},
		{email("a\nb"), "sub", ""},
		{email("a\u202eb"), "sub", ""},
		{email("a\xffb"), "sub", ""},
		{nil, "", ""},
	} {
		if got, err := personOf(row.claims, row.subject); got != row.want || (err == nil) != (row.want != "") {
			t.Errorf("personOf(%v, %q) = %q, %v; want %q", row.claims, row.subject, got, err, row.want)
		}
	}
}

func TestEndlessProviderResponseIsCutOff(t *testing.T) {
	t.Parallel()
	var sent atomic.Int64
	huge := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		blank := bytes.Repeat([]byte(" "), 64<<10)
		for sent.Load() < 256<<20 {
			n, err := w.Write(blank)
			if sent.Add(int64(n)); err != nil {
				return
			}
		}
	}))
	t.Cleanup(huge.Close)
	r := newFixture(t, "").anotherServer(t, func(c *Config) {
		c.SignOn = &SignOn{Issuer: huge.URL, ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []Grant{{"g", "k"}}}
	})
	if w := r.do(http.MethodGet, "/console/oidc/start", ""); w.Code != http.StatusBadGateway {
		t.Errorf("response %d %s, want 502", w.Code, w.Body)
	}
	if n := sent.Load(); n > 64<<20 { // socket buffers hold more than the console's limit
		t.Errorf("the provider sent %d bytes, want at most 64 MiB", n)
	}
}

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

// TestSignOnsThatFail: an address whose sign-ons come to nothing is told to stop, and the
// provider is spared.
func TestSignOnsThatFail(t *testing.T) {
	t.Parallel()
	s := beginSignOn(t)
	for i := range interceptor.FailuresPerMinute + 3 {
		want := map[bool]int{true: http.StatusForbidden, false: http.StatusTooManyRequests}[i < interceptor.FailuresPerMinute]
		if got := s.callback(s.state, s.cookie, "bad").Code; got != want {
			t.Fatalf("sign-on %d: %d", i, got)
		}
	}
	// The client tries both ways of bringing its secret until one has been taken.
	if n := s.issuer.exchanges.Load(); n > 2*interceptor.FailuresPerMinute {
		t.Errorf("the provider was asked %d times", n)
	}
	s.now = s.now.Add(time.Minute)
	if got := s.callback(s.state, s.cookie, s.code).Code; got != http.StatusFound {
		t.Errorf("in the next minute: %d", got)
	}
}

// TestDiscovery: a provider that does not answer is asked now and then, however many want
// to sign on, and once more when it is back.
func TestDiscovery(t *testing.T) {
	t.Parallel()
	p := newIssuer(t)
	r := setup(t, "")
	r = r.second(t, func(c *Config) {
		c.SignOn = &SignOn{Issuer: p.URL, ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []Grant{{"g", r.ids["viewer"].ID}}, Scopes: []string{"email"}}
	})
	start := func() *httptest.ResponseRecorder { return r.do(http.MethodGet, "/console/oidc/start", "") }
	p.down.Store(true)
	var wait sync.WaitGroup
	for range 20 {
		wait.Go(func() {
			if w := start(); w.Code != http.StatusBadGateway {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		})
	}
	wait.Wait()
	if n := p.discoveries.Load(); n != 1 {
		t.Errorf("it was asked %d times at once", n)
	}
	p.down.Store(false)
	if w := start(); w.Code != http.StatusBadGateway {
		t.Errorf("within the pause: %d", w.Code)
	}
	r.now = r.now.Add(discoveryBackoff)
	for range 3 {
		w := start()
		if to, err := url.Parse(w.Header().Get("Location")); w.Code != http.StatusFound || err != nil || to.Query().Get("scope") != "openid email" {
			t.Errorf("%d %v", w.Code, w.Header())
		}
	}
	if n := p.discoveries.Load(); n != 2 {
		t.Errorf("it was asked %d times", n)
	}
}

// TestAProviderThatHangs: nobody waits for it longer than the bound, for its keys either.
func TestAProviderThatHangs(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/.well-known/openid-configuration", "/token", "/keys"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			s := beginSignOn(t)
			s = &signedOn{rig: s.second(t), issuer: s.issuer, state: s.state, cookie: s.cookie, code: s.code} // it knows nothing yet
			if got := s.console.signOn.provider.http.Timeout; got != providerTimeout {
				t.Errorf("the bound is %v", got)
			}
			s.console.signOn.provider.http.Timeout = 50 * time.Millisecond
			s.issuer.hangs.Store(&path)
			if w := s.callback(s.state, s.cookie, s.code); w.Code != http.StatusForbidden {
				t.Errorf("%d", w.Code)
			}
		})
	}
}

// TestPerson: only what the provider has verified is a name; otherwise its own. What
// would not be told apart in the audit log is refused.
func TestPerson(t *testing.T) {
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
			t.Errorf("%v, %q: %q, %v", row.claims, row.subject, got, err)
		}
	}
}

// TestHugeAnswers: a provider whose answer does not end costs no more memory than a bound.
func TestHugeAnswers(t *testing.T) {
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
	r := setup(t, "").second(t, func(c *Config) {
		c.SignOn = &SignOn{Issuer: huge.URL, ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []Grant{{"g", "k"}}}
	})
	if w := r.do(http.MethodGet, "/console/oidc/start", ""); w.Code != http.StatusBadGateway {
		t.Errorf("%d %s", w.Code, w.Body)
	}
	if n := sent.Load(); n > 64<<20 { // what lies between the two ends of a connection is more than the bound
		t.Errorf("%d bytes were taken", n)
	}
}

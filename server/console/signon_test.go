package console

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/server/interceptor"
)

// signOnFixture is a console with a provider, and a browser that has started a sign-on.
type signOnFixture struct {
	*fixture
	issuer *issuer
	state  string // the OAuth state parameter
	cookie string
	code   string
}

func newSignOnFixture(t *testing.T) *signOnFixture {
	t.Helper()
	s := &signOnFixture{fixture: newFixture(t, ""), issuer: newIssuer(t), code: "good"}
	cfg := s.console.Config
	cfg.SignOn = &SignOn{
		Issuer: s.issuer.URL, ClientID: "warifu", ClientSecret: "s", URL: "https://console.example",
		Grants: []Grant{{"gone", "no-such-key"}, {"owners", s.keyRows["owner"].ID}, {"everybody", s.keyRows["viewer"].ID}, {"bots", s.keyRows["claimer"].ID}},
	}
	var err error
	if s.console, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	s.startSignOn(t)
	return s
}

// startSignOn starts a sign-on as a browser would, and prepares the provider's ID token.
func (s *signOnFixture) startSignOn(t *testing.T, opts ...requestOption) {
	t.Helper()
	w := s.do(http.MethodGet, "/console/oidc/start", "", opts...)
	to, err := url.Parse(w.Header().Get("Location"))
	if w.Code != http.StatusFound || err != nil || to.Path != "/auth" {
		t.Fatalf("sign-on start: %d to %q, want a redirect to the provider", w.Code, w.Header().Get("Location"))
	}
	q := to.Query()
	if q.Get("redirect_uri") != "https://console.example/console/oidc/callback" || q.Get("code_challenge_method") != "S256" || q.Get("response_type") != "code" {
		t.Errorf("authorization request = %v, want the code flow with PKCE S256 and the console's callback", q)
	}
	set := w.Header().Get("Set-Cookie")
	for _, want := range []string{"__Host-warifu-sign-on=", "Secure", "HttpOnly", "SameSite=Lax", "Path=/"} {
		if !strings.Contains(set, want) {
			t.Errorf("the cookie lacks %s: %s", want, set)
		}
	}
	s.state, s.cookie = q.Get("state"), strings.TrimPrefix(strings.Split(set, ";")[0], stateCookie+"=")
	s.issuer.challenge = q.Get("code_challenge")
	s.issuer.claims = map[string]any{
		"iss": s.issuer.URL, "aud": "warifu", "sub": "u-17", "exp": s.now.Add(time.Minute).Unix(), "iat": s.now.Unix(), "nonce": q.Get("nonce"),
		"email": "ann@example.com", "email_verified": true, "groups": []string{"owners", "everybody"},
	}
}

// callback is the browser's return from the provider.
func (s *signOnFixture) callback(state, cookie, code string) *httptest.ResponseRecorder {
	return s.do(http.MethodGet, "/console/oidc/callback?state="+url.QueryEscape(state)+"&code="+code, "",
		func(q *http.Request) { q.AddCookie(&http.Cookie{Name: stateCookie, Value: cookie}) }, withHeader("Sec-Fetch-Site", "cross-site"))
}

// The audit log names the person. The session ends when the key is revoked.
func TestSignOnGivesTheRightsOfTheGroupsKey(t *testing.T) {
	t.Parallel()
	s := newSignOnFixture(t)
	var actor string
	s.console.API = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		principal, _ := s.dir.Current(s.keyRows["owner"].ID, s.now)
		actor = (&interceptor.Call{Context: r.Context(), Principal: principal}).Actor()
	})
	w := s.callback(s.state, s.cookie, "good")
	if w.Code != http.StatusFound || w.Header().Get("Location") != "/console/" {
		t.Fatalf("callback: %d to %q with %s, want a redirect to /console/", w.Code, w.Header().Get("Location"), w.Body)
	}
	token := sessionCookie(t, w)
	var got identity
	if err := json.Unmarshal(s.do(http.MethodGet, "/console/session", "", withSession(token)).Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got.Person != "ann@example.com" || got.Role != "tenant admin" || got.KeyID != s.keyRows["owner"].ID {
		t.Errorf("identity = %+v, want ann@example.com as tenant admin with the owner key", got)
	}
	s.callAPI(token)
	if want := s.keyRows["owner"].ID + " (ann@example.com)"; actor != want {
		t.Errorf("the audit log has %q, want %q", actor, want)
	}
	if again := s.callback(s.state, s.cookie, "good"); again.Code != http.StatusForbidden {
		t.Errorf("replayed callback: status %d, want 403", again.Code)
	}
	s.dir.Swap(s.keyTable(t, "owner"))
	if s.isSignedIn(token) {
		t.Error("the session outlives its revoked key")
	}
}

// The error page gives a general reason and does not reveal the user's address.
func TestInvalidSignOnIsRefusedWithoutASession(t *testing.T) {
	t.Parallel()
	other, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	setClaim := func(name string, v any) func(*signOnFixture) {
		return func(s *signOnFixture) { s.issuer.claims[name] = v }
	}
	const notStarted, refused, unverified, noAccess = "another browser", "provider rejected", "confirm your identity", "none of your groups"
	for name, row := range map[string]struct {
		tamper   func(*signOnFixture)
		wantText string
	}{
		"another state":                {func(s *signOnFixture) { s.state = newRandom() }, notStarted},
		"another browser":              {func(s *signOnFixture) { s.cookie = newRandom() }, notStarted},
		"no cookie":                    {func(s *signOnFixture) { s.cookie = "" }, notStarted},
		"no state":                     {func(s *signOnFixture) { s.state, s.cookie = "", "" }, notStarted},
		"too late":                     {func(s *signOnFixture) { s.now = s.now.Add(signOnTimeout) }, notStarted},
		"an error":                     {func(s *signOnFixture) { s.code = "&error=access_denied&error_description=no" }, refused},
		"another sign-on":              {setClaim("nonce", "other"), unverified},
		"no nonce":                     {setClaim("nonce", ""), unverified},
		"another client":               {setClaim("aud", "other"), unverified},
		"another issuer":               {setClaim("iss", "https://evil.example"), unverified},
		"an old token":                 {func(s *signOnFixture) { s.issuer.claims["exp"] = s.now.Add(-time.Second).Unix() }, unverified},
		"another signature":            {func(s *signOnFixture) { s.issuer.signer = other }, unverified},
		"another verifier":             {func(s *signOnFixture) { s.issuer.challenge = "x" }, unverified},
		"another code":                 {func(s *signOnFixture) { s.code = "bad" }, unverified},
		"an unreachable provider":      {func(s *signOnFixture) { s.issuer.Close() }, unverified},
		"an invalid name":              {func(s *signOnFixture) { s.issuer.claims["email"] = "a\nb" }, unverified},
		"no group":                     {setClaim("groups", []string{}), noAccess},
		"an unmapped group":            {setClaim("groups", []string{"strangers"}), noAccess},
		"a missing key":                {setClaim("groups", "gone"), noAccess},
		"a key without console access": {setClaim("groups", []any{"bots", 5}), noAccess},
		"groups of the wrong type":     {setClaim("groups", 5), noAccess},
		"a revoked key":                {func(s *signOnFixture) { s.dir.Swap(s.keyTable(t, "owner", "viewer")) }, noAccess},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSignOnFixture(t)
			row.tamper(s)
			w := s.callback(s.state, s.cookie, s.code)
			for _, c := range w.Result().Cookies() {
				if c.Name == cookieName {
					t.Error("a session cookie was set")
				}
			}
			if w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), row.wantText) || strings.Contains(w.Body.String(), "ann@") {
				t.Errorf("response %d %s, want 403 with %q and without the address", w.Code, w.Body, row.wantText)
			}
		})
	}
}

// A grant maps a provider's group to an API key. The user signed on through "owners".
func TestSessionEndsWhenItsGroupGrantIsRemoved(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		change       func(*signOnFixture, *Config)
		wantSignedIn bool
	}{
		"no change":                      {func(*signOnFixture, *Config) {}, true},
		"sign-on is off":                 {func(_ *signOnFixture, c *Config) { c.SignOn = nil }, false},
		"the group has no grant":         {func(s *signOnFixture, c *Config) { c.SignOn.Grants = []Grant{{"others", s.keyRows["owner"].ID}} }, false},
		"the group has another key":      {func(s *signOnFixture, c *Config) { c.SignOn.Grants = []Grant{{"owners", s.keyRows["viewer"].ID}} }, false},
		"other groups lost their grants": {func(s *signOnFixture, c *Config) { c.SignOn.Grants = []Grant{{"owners", s.keyRows["owner"].ID}} }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSignOnFixture(t)
			token := sessionCookie(t, s.callback(s.state, s.cookie, s.code))
			withKey := s.signIn(t, "owner")
			after := s.anotherServer(t, func(c *Config) {
				on := *c.SignOn
				c.SignOn = &on
				row.change(s, c)
			})
			// The stub API responds with 418 to a call that reaches it.
			if signedIn := after.isSignedIn(token); signedIn != row.wantSignedIn || (after.callAPI(token).Code == http.StatusTeapot) != signedIn {
				t.Errorf("signed in = %v, want %v for both the session and API calls", signedIn, row.wantSignedIn)
			}
			if !after.isSignedIn(withKey) {
				t.Error("a session that was opened with the key itself ended")
			}
		})
	}
}

func TestOnlyAFinishedSignOnReplacesTheBrowsersSession(t *testing.T) {
	t.Parallel()
	s := newSignOnFixture(t)
	before := s.signIn(t, "viewer")
	s.startSignOn(t, withSession(before))
	if !s.isSignedIn(before) {
		t.Fatal("starting a sign-on ended the existing session")
	}
	after := sessionCookie(t, s.callback(s.state, s.cookie, s.code))
	if s.isSignedIn(before) || !s.isSignedIn(after) {
		t.Error("after the sign-on, want the old session ended and the new one valid")
	}
}

// Plain HTTP is allowed only on loopback addresses.
func TestInvalidOrInsecureSignOnSettingsAreRejected(t *testing.T) {
	t.Parallel()
	good := func() *SignOn {
		return &SignOn{Issuer: "https://id.example/x", ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []Grant{{"g", "k"}}}
	}
	variants := func(field func(*SignOn) *string, values ...string) (all []*SignOn) {
		for _, v := range values {
			s := good()
			*field(s) = v
			all = append(all, s)
		}
		return all
	}
	issuer, consoleURL := func(s *SignOn) *string { return &s.Issuer }, func(s *SignOn) *string { return &s.URL }
	for _, s := range slices.Concat(variants(issuer, "http://127.0.0.1:5556/dex", "http://localhost"), variants(consoleURL, "https://h/", "http://[::1]:8080")) {
		if _, err := newSignOn(s, ""); err != nil {
			t.Errorf("valid settings %+v were rejected: %v", s, err)
		}
	}
	badURLs := []string{"", "http://id.example", "id.example", "https://", "ftp://id.example", "https://u@id.example", "https://id.example?x", "https://id.example#x"}
	for _, s := range slices.Concat(
		variants(issuer, badURLs...), variants(consoleURL, badURLs...), variants(consoleURL, "https://h/path"), variants(func(s *SignOn) *string { return &s.ClientID }, ""),
		variants(func(s *SignOn) *string { return &s.ClientSecret }, ""), variants(func(s *SignOn) *string { return &s.Grants[0].Group }, "", strings.Repeat("g", groupMax+1)),
		variants(func(s *SignOn) *string { return &s.Grants[0].KeyID }, "", "a b"),
	) {
		if _, err := newSignOn(s, ""); err == nil {
			t.Errorf("invalid settings %+v were accepted", s)
		}
	}
}

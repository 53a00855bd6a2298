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

// signedOn is a console with a provider, and a browser that has begun a sign-on.
type signedOn struct {
	*rig
	issuer *issuer
	state  string // of the address
	cookie string
	code   string
}

func beginSignOn(t *testing.T) *signedOn {
	t.Helper()
	s := &signedOn{rig: setup(t, ""), issuer: newIssuer(t), code: "good"}
	cfg := s.console.Config
	cfg.SignOn = &SignOn{
		Issuer: s.issuer.URL, ClientID: "warifu", ClientSecret: "s", URL: "https://console.example",
		Grants: []Grant{{"gone", "no-such-key"}, {"owners", s.ids["owner"].ID}, {"everybody", s.ids["viewer"].ID}, {"bots", s.ids["claimer"].ID}},
	}
	var err error
	if s.console, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	s.begin(t)
	return s
}

// begin is a browser that begins a sign-on.
func (s *signedOn) begin(t *testing.T, opts ...asked) {
	t.Helper()
	w := s.do(http.MethodGet, "/console/oidc/start", "", opts...)
	to, err := url.Parse(w.Header().Get("Location"))
	if w.Code != http.StatusFound || err != nil || to.Path != "/auth" {
		t.Fatalf("%d %s", w.Code, w.Header().Get("Location"))
	}
	q := to.Query()
	if q.Get("redirect_uri") != "https://console.example/console/oidc/callback" || q.Get("code_challenge_method") != "S256" || q.Get("response_type") != "code" {
		t.Errorf("%v", q)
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

// callback is the browser that comes back.
func (s *signedOn) callback(state, cookie, code string) *httptest.ResponseRecorder {
	return s.do(http.MethodGet, "/console/oidc/callback?state="+url.QueryEscape(state)+"&code="+code, "",
		func(q *http.Request) { q.AddCookie(&http.Cookie{Name: stateCookie, Value: cookie}) }, with("Sec-Fetch-Site", "cross-site"))
}

// TestSignOn: a group has the rights of its key, and the person is known by name.
func TestSignOn(t *testing.T) {
	t.Parallel()
	s := beginSignOn(t)
	var actor string
	s.console.API = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		who, _ := s.dir.Current(s.ids["owner"].ID, s.now)
		actor = (&interceptor.Call{Context: r.Context(), Principal: who}).Actor()
	})
	w := s.callback(s.state, s.cookie, "good")
	if w.Code != http.StatusFound || w.Header().Get("Location") != "/console/" {
		t.Fatalf("%d %s %s", w.Code, w.Header().Get("Location"), w.Body)
	}
	token := cookieOf(t, w)
	var got identity
	if err := json.Unmarshal(s.do(http.MethodGet, "/console/session", "", cookie(token)).Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got.Person != "ann@example.com" || got.Role != "tenant admin" || got.KeyID != s.ids["owner"].ID {
		t.Errorf("%+v", got)
	}
	s.call(token)
	if want := s.ids["owner"].ID + " (ann@example.com)"; actor != want {
		t.Errorf("the audit log has %q, want %q", actor, want)
	}
	if again := s.callback(s.state, s.cookie, "good"); again.Code != http.StatusForbidden {
		t.Errorf("the same sign-on again: %d", again.Code)
	}
	s.dir.Swap(s.table(t, "owner"))
	if s.lives(token) {
		t.Error("the key is revoked, and the session lives")
	}
}

// TestSignOnRefused: whatever is not right, there is no session, and it is said as
// exactly as a stranger may know.
func TestSignOnRefused(t *testing.T) {
	t.Parallel()
	other, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	claim := func(name string, v any) func(*signedOn) { return func(s *signedOn) { s.issuer.claims[name] = v } }
	const notBegun, refused, nobody, rightless = "another browser", "provider rejected", "confirm your identity", "none of your groups"
	for name, row := range map[string]struct {
		wrong func(*signedOn)
		want  string
	}{
		"another state":        {func(s *signedOn) { s.state = newRandom() }, notBegun},
		"another browser":      {func(s *signedOn) { s.cookie = newRandom() }, notBegun},
		"no cookie":            {func(s *signedOn) { s.cookie = "" }, notBegun},
		"no state":             {func(s *signedOn) { s.state, s.cookie = "", "" }, notBegun},
		"too late":             {func(s *signedOn) { s.now = s.now.Add(signOnTimeout) }, notBegun},
		"an error":             {func(s *signedOn) { s.code = "&error=access_denied&error_description=no" }, refused},
		"another sign-on":      {claim("nonce", "other"), nobody},
		"no nonce":             {claim("nonce", ""), nobody},
		"another client":       {claim("aud", "other"), nobody},
		"another issuer":       {claim("iss", "https://evil.example"), nobody},
		"an old token":         {func(s *signedOn) { s.issuer.claims["exp"] = s.now.Add(-time.Second).Unix() }, nobody},
		"another signature":    {func(s *signedOn) { s.issuer.signer = other }, nobody},
		"another verifier":     {func(s *signedOn) { s.issuer.challenge = "x" }, nobody},
		"another code":         {func(s *signedOn) { s.code = "bad" }, nobody},
		"a provider that left": {func(s *signedOn) { s.issuer.Close() }, nobody},
		"no name":              {func(s *signedOn) { s.issuer.claims["email"] = "a\nb" }, nobody},
		"no group":             {claim("groups", []string{}), rightless},
		"a stranger's group":   {claim("groups", []string{"strangers"}), rightless},
		"a key that is gone":   {claim("groups", "gone"), rightless},
		"a key without a use":  {claim("groups", []any{"bots", 5}), rightless},
		"groups of no kind":    {claim("groups", 5), rightless},
		"a revoked key":        {func(s *signedOn) { s.dir.Swap(s.table(t, "owner", "viewer")) }, rightless},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := beginSignOn(t)
			row.wrong(s)
			w := s.callback(s.state, s.cookie, s.code)
			for _, c := range w.Result().Cookies() {
				if c.Name == cookieName {
					t.Error("there is a session")
				}
			}
			if w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), row.want) || strings.Contains(w.Body.String(), "ann@") {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		})
	}
}

// TestGrantsThatEnd: who signed on is out as soon as their group has the key no more, or
// sign-on is turned off; the rest of a group's grants does not matter.
func TestGrantsThatEnd(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		change func(*signedOn, *Config)
		lives  bool
	}{
		"nothing":            {func(*signedOn, *Config) {}, true},
		"sign-on is off":     {func(_ *signedOn, c *Config) { c.SignOn = nil }, false},
		"the group has none": {func(s *signedOn, c *Config) { c.SignOn.Grants = []Grant{{"others", s.ids["owner"].ID}} }, false},
		"it has another key": {func(s *signedOn, c *Config) { c.SignOn.Grants = []Grant{{"owners", s.ids["viewer"].ID}} }, false},
		"others lost theirs": {func(s *signedOn, c *Config) { c.SignOn.Grants = []Grant{{"owners", s.ids["owner"].ID}} }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := beginSignOn(t)
			token := cookieOf(t, s.callback(s.state, s.cookie, s.code))
			withKey := s.signIn(t, "owner")
			after := s.second(t, func(c *Config) {
				on := *c.SignOn
				c.SignOn = &on
				row.change(s, c)
			})
			if lives := after.lives(token); lives != row.lives || (after.call(token).Code == http.StatusTeapot) != lives {
				t.Errorf("it lives: %v", lives)
			}
			if !after.lives(withKey) {
				t.Error("who has the key itself is out")
			}
		})
	}
}

// TestSignOnInThePlaceOf: the session that a browser had ends when it signs on, and not
// when it only begins to.
func TestSignOnInThePlaceOf(t *testing.T) {
	t.Parallel()
	s := beginSignOn(t)
	before := s.signIn(t, "viewer")
	s.begin(t, cookie(before))
	if !s.lives(before) {
		t.Fatal("it ended when another sign-on began")
	}
	after := cookieOf(t, s.callback(s.state, s.cookie, s.code))
	if s.lives(before) || !s.lives(after) {
		t.Error("the session before lives on, or the new one does not")
	}
}

// TestSignOnSettings: what no sign-on can work with is refused, and what could be read
// on the way.
func TestSignOnSettings(t *testing.T) {
	t.Parallel()
	good := func() *SignOn {
		return &SignOn{Issuer: "https://id.example/x", ClientID: "c", ClientSecret: "s", URL: "https://h", Grants: []Grant{{"g", "k"}}}
	}
	set := func(field func(*SignOn) *string, values ...string) (all []*SignOn) {
		for _, v := range values {
			s := good()
			*field(s) = v
			all = append(all, s)
		}
		return all
	}
	issuer, at := func(s *SignOn) *string { return &s.Issuer }, func(s *SignOn) *string { return &s.URL }
	for _, s := range slices.Concat(set(issuer, "http://127.0.0.1:5556/dex", "http://localhost"), set(at, "https://h/", "http://[::1]:8080")) {
		if _, err := newSignOn(s, ""); err != nil {
			t.Errorf("%+v: %v", s, err)
		}
	}
	anywhere := []string{"", "http://id.example", "id.example", "https://", "ftp://id.example", "https://u@id.example", "https://id.example?x", "https://id.example#x"}
	for _, s := range slices.Concat(
		set(issuer, anywhere...), set(at, anywhere...), set(at, "https://h/path"), set(func(s *SignOn) *string { return &s.ClientID }, ""),
		set(func(s *SignOn) *string { return &s.ClientSecret }, ""), set(func(s *SignOn) *string { return &s.Grants[0].Group }, "", strings.Repeat("g", groupMax+1)),
		set(func(s *SignOn) *string { return &s.Grants[0].KeyID }, "", "a b"),
	) {
		if _, err := newSignOn(s, ""); err == nil {
			t.Errorf("%+v is taken", s)
		}
	}
}

package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

// providerSpec is a provider's documented behaviour.
type providerSpec struct {
	authorizePath string
	// listed is the discovery document's scopes_supported. accepted defaults to it.
	listed, accepted []string
	// errorPage is set if an unknown scope ends at the provider, without a redirect.
	errorPage bool
	// offline reports whether an authorization request earns a refresh token.
	offline func(url.Values) bool
	// idToken and userInfo return a user's claims for the granted scopes.
	idToken, userInfo func(u *emulatedUser, scopes []string) claims
	// noIDTokenOnRefresh is allowed by OpenID Connect.
	noIDTokenOnRefresh bool
}

type emulatedUser struct {
	subject, email, hostedDomain string
	groups                       []string
	disabled                     bool
}

func requestsOfflineAccess(q url.Values) bool {
	return strings.Contains(q.Get("scope"), "offline_access")
}

func noClaims(*emulatedUser, []string) claims { return claims{} }

// Entra ID's v2.0 endpoint, with a groups claim in the app's token configuration.
func entraSpec() providerSpec {
	return providerSpec{
		authorizePath: "/72f988bf/oauth2/v2.0/authorize", listed: []string{"openid", "profile", "email", "offline_access"},
		errorPage: true, offline: requestsOfflineAccess, userInfo: noClaims,
		idToken: func(u *emulatedUser, _ []string) claims {
			c := claims{"email": u.email, "preferred_username": u.email, "name": "Ann Lee"}
			switch {
			case len(u.groups) > 200:
				c["_claim_names"] = map[string]any{"groups": "src1"}
				c["_claim_sources"] = map[string]any{"src1": map[string]any{"endpoint": "https://graph.example/getMemberObjects"}}
			case len(u.groups) > 0:
				c["groups"] = u.groups
			}
			return c
		},
	}
}

// Google, for a user who has consented before.
func googleSpec() providerSpec {
	describe := func(u *emulatedUser, _ []string) claims {
		c := claims{"email": u.email, "email_verified": true, "name": "Ann Lee"}
		if u.hostedDomain != "" {
			c["hd"] = u.hostedDomain
		}
		return c
	}
	return providerSpec{
		authorizePath: "/o/oauth2/v2/auth", listed: []string{"openid", "email", "profile"}, errorPage: true, idToken: describe, userInfo: describe,
		offline: func(q url.Values) bool { return q.Get("access_type") == "offline" && q.Get("prompt") == "consent" },
	}
}

// Okta's org authorization server, with the refresh token grant. The code flow gets a thin ID token.
func oktaSpec() providerSpec {
	return providerSpec{
		authorizePath: "/oauth2/v1/authorize", listed: []string{"openid", "email", "profile", "address", "phone", "offline_access", "groups"},
		offline: requestsOfflineAccess,
		idToken: func(u *emulatedUser, _ []string) claims {
			return claims{"email": u.email, "preferred_username": u.email, "name": "Ann Lee"}
		},
		userInfo: func(u *emulatedUser, scopes []string) claims {
			c := claims{"email": u.email, "email_verified": true}
			if slices.Contains(scopes, "groups") {
				c["groups"] = append([]string{"Everyone"}, u.groups...)
			}
			return c
		},
	}
}

// emulator is a provider with one user. It accepts each refresh token once, and ends the user's
// access if one is used twice.
type emulator struct {
	*ssoFixture
	spec providerSpec
	url  string

	mu         sync.Mutex
	user       emulatedUser
	request    url.Values // the last accepted authorization request
	generation int        // of the valid refresh token
	refreshes  int
	// failing has the status that a path returns.
	failing map[string]int
	// onRefresh runs before a refresh is answered.
	onRefresh func()
}

// newEmulator returns a console and its provider. The tenant "shop" is bound to the group "devs".
func newEmulator(t *testing.T, spec providerSpec, grants ...Grant) *emulator {
	t.Helper()
	e := &emulator{
		ssoFixture: newSSOFixture(t, grants...), spec: spec, failing: map[string]int{},
		user: emulatedUser{subject: "AAAAsubject", email: "ann@example.com", groups: []string{"devs"}},
	}
	server := httptest.NewServer(e)
	t.Cleanup(server.Close)
	e.url = server.URL
	e.fixture = e.anotherServer(t, func(c *Config) { c.SignOn.Issuer = server.URL })
	e.putTenant(1, "shop", registry.TenantActive, "devs read")
	return e
}

func (e *emulator) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.FormValue("grant_type") == "refresh_token" && e.onRefresh != nil {
		e.onRefresh()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	status, body := e.respond(r)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(body); err != nil {
		e.t.Error(err)
	}
}

func (e *emulator) respond(r *http.Request) (status int, body any) {
	if status := e.failing[r.URL.Path]; status != 0 {
		return status, nil
	}
	switch r.URL.Path {
	case "/token":
		return e.tokens(r)
	case "/userinfo":
		if e.user.disabled || r.Header.Get("Authorization") != "Bearer access" {
			return http.StatusUnauthorized, nil
		}
		return http.StatusOK, e.describe(e.spec.userInfo)
	}
	return http.StatusOK, claims{
		"issuer": e.url, "authorization_endpoint": e.url + e.spec.authorizePath, "token_endpoint": e.url + "/token",
		"userinfo_endpoint": e.url + "/userinfo", "jwks_uri": e.issuer.URL + "/keys", "scopes_supported": e.spec.listed,
	}
}

func (e *emulator) refreshToken() string {
	return fmt.Sprint("refresh-", e.generation, strings.Repeat("x", 2000)) // as long as Entra ID's
}

func (e *emulator) tokens(r *http.Request) (status int, body any) {
	refresh := r.FormValue("grant_type") == "refresh_token"
	if refresh {
		e.refreshes++
		if r.FormValue("refresh_token") != e.refreshToken() {
			e.user.disabled = true
		}
	}
	if e.user.disabled {
		return http.StatusBadRequest, claims{"error": "invalid_grant"}
	}
	id := e.describe(e.spec.idToken)
	maps.Copy(id, claims{"iss": e.url, "aud": "warifu", "exp": e.now.Add(time.Hour).Unix()})
	if !refresh {
		id["nonce"] = e.request.Get("nonce")
	}
	e.issuer.claims = id
	tokens := claims{"access_token": "access", "token_type": "Bearer"}
	if !refresh || !e.spec.noIDTokenOnRefresh {
		tokens["id_token"] = e.issuer.token(e.t)
	}
	if e.spec.offline(e.request) {
		e.generation++
		tokens["refresh_token"] = e.refreshToken()
	}
	return http.StatusOK, tokens
}

func (e *emulator) describe(source func(*emulatedUser, []string) claims) claims {
	c := claims{"sub": e.user.subject}
	maps.Copy(c, source(&e.user, strings.Fields(e.request.Get("scope"))))
	return c
}

// followSignOn follows a sign-on from its start, as a browser would, and returns the console's last response.
func (e *emulator) followSignOn(query string, opts ...requestOption) *httptest.ResponseRecorder {
	e.t.Helper()
	w := e.do(http.MethodGet, "/console/oidc/start"+query, "", opts...)
	for redirects := 0; strings.HasPrefix(w.Header().Get("Location"), e.url); redirects++ {
		to, err := url.Parse(w.Header().Get("Location"))
		if err != nil || redirects > 10 {
			e.t.Fatalf("redirect %d: %v", redirects, err)
		}
		e.request = to.Query()
		code := "good"
		if unknown := e.unknownScope(); unknown != "" && e.spec.errorPage {
			e.t.Fatalf("the provider shows an error page for the scope %q", unknown)
		} else if unknown != "" {
			code = "&error=invalid_scope"
		}
		cookies := w.Result().Cookies()
		w = e.callback(e.request.Get("state"), cookies[len(cookies)-1].Value, code)
	}
	return w
}

func (e *emulator) unknownScope() string {
	accepted := e.spec.accepted
	if accepted == nil {
		accepted = e.spec.listed
	}
	for scope := range strings.FieldsSeq(e.request.Get("scope")) {
		if !slices.Contains(accepted, scope) {
			return scope
		}
	}
	return ""
}

func (e *emulator) newSession() string {
	e.t.Helper()
	w := e.followSignOn("")
	if w.Code != http.StatusFound {
		e.t.Fatalf("sign-on: %d %s, want a redirect to the console", w.Code, w.Body)
	}
	return sessionCookie(e.t, w)
}

// stayActive makes a call each minute for d, and returns the first outcome that is not "200".
func (e *emulator) stayActive(token string, d time.Duration) (outcome string, after time.Duration) {
	for after < d {
		e.now = e.now.Add(time.Minute)
		after += time.Minute
		if outcome := e.outcome(e.fixture, token); outcome != "200" {
			return outcome, after
		}
	}
	return "200", after
}

// outcome returns the status of an active user's request, or "confirm" if it asks for the browser.
func (e *emulator) outcome(server *fixture, token string) string {
	w := server.do(http.MethodGet, "/console/session", "", withSession(token), asActiveUser)
	if w.Header().Get(confirmHeader) != "" {
		return "confirm"
	}
	return fmt.Sprint(w.Code)
}

// wantOutcomeWithin acts as an active user for d. The first outcome other than "200" must be
// want and come after wantAfter. A wantAfter of 0 means the whole of d.
func (e *emulator) wantOutcomeWithin(token string, d time.Duration, want string, wantAfter time.Duration) {
	e.t.Helper()
	if got, after := e.stayActive(token, d); got != want || after != cmp.Or(wantAfter, d) {
		e.t.Fatalf("outcome %s after %v, want %s after %v", got, after, want, cmp.Or(wantAfter, d))
	}
}

// auditActor returns how the audit log names the session's user.
func (e *emulator) auditActor(token string) (actor string) {
	e.console.API = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		actor = (&interceptor.Call{Context: r.Context(), Principal: &tenant.Principal{KeyID: tenant.MemberKeyID}}).Actor()
	})
	e.wantCall(token, "member-api", "shop", "")
	return actor
}

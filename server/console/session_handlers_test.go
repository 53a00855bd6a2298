package console

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// The fixture's stub API responds with 418 (StatusTeapot), so that status means an accepted session.
// Its keys are named after their roles: "claimer" has only the claim scope, and "decider" only resolve.

func TestSignInExchangesAKeyForAHardenedSessionCookie(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	w := r.do(http.MethodPost, "/console/session", signInBody(r.keys["owner"]), asJSON)
	set := w.Header().Get("Set-Cookie")
	for _, want := range []string{"__Host-warifu-session=", "Path=/", "Secure", "HttpOnly", "SameSite=Strict"} {
		if !strings.Contains(set, want) {
			t.Errorf("the cookie lacks %s: %s", want, set)
		}
	}
	if strings.Contains(set, "Domain") || w.Header().Get("Cache-Control") != "no-store" || strings.Contains(w.Body.String(), r.keys["owner"][20:]) {
		t.Errorf("cookie %s, headers %v, body %s; want no Domain, no-store and no key secret", set, w.Header(), w.Body)
	}
	token := sessionCookie(t, w)
	if key, secret, _ := strings.Cut(token, "."); key != r.keyRows["owner"].ID || len(secret) != 86 {
		t.Errorf("the token has %d characters, want the key ID, a dot and an 86-character secret", len(token))
	}
	var got identity
	if err := json.Unmarshal(r.do(http.MethodGet, "/console/session", "", withSession(token)).Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got.KeyID != r.keyRows["owner"].ID || got.Tenant != "shop" || got.Platform || got.Role != "tenant admin" || got.Version != "v1" ||
		!slices.Equal(got.Scopes, []string{"read", "resolve", "admin:tenant"}) || !got.ExpiresAt.Equal(r.now.Add(AbsoluteDefault)) || got.IdleSeconds != 1800 {
		t.Errorf("identity = %+v, want a tenant admin of shop with the default timeouts", got)
	}
}

func TestMalformedCrossSiteOrUnprivilegedSignInIsRefused(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	good := signInBody(r.keys["viewer"])
	for name, row := range map[string]struct {
		body string
		opts []requestOption
		code int
	}{
		"a form's content type":       {good, []requestOption{withHeader("Content-Type", "text/plain")}, 400},
		"no content type":             {good, nil, 400},
		"no JSON":                     {"key", []requestOption{asJSON}, 400},
		"no key":                      {"{}", []requestOption{asJSON}, 400},
		"a long body":                 {signInBody(strings.Repeat("x", keyBytesMax)), []requestOption{asJSON}, 400},
		"a claim-only key":            {signInBody(r.keys["claimer"]), []requestOption{asJSON}, 403},
		"a resolve-only key":          {signInBody(r.keys["decider"]), []requestOption{asJSON}, 403},
		"plain HTTP on a remote host": {good, []requestOption{asJSON, withHeader("Origin", "http://console.example"), withHeader("Sec-Fetch-Site", "same-origin")}, 403},
		"another site":                {good, []requestOption{asJSON, withHeader("Sec-Fetch-Site", "cross-site")}, 403},
		"another host":                {good, []requestOption{asJSON, withHeader("Sec-Fetch-Site", "same-site")}, 403},
		"another origin":              {good, []requestOption{asJSON, withHeader("Origin", "https://evil.example")}, 403},
	} {
		w := r.do(http.MethodPost, "/console/session", row.body, row.opts...)
		if w.Code != row.code || w.Header().Get("Set-Cookie") != "" {
			t.Errorf("%s: response %d %v %s, want %d and no cookie", name, w.Code, w.Header(), w.Body, row.code)
		}
	}
	// HTTPS and loopback origins are accepted.
	for _, origin := range []string{"https://console.example", "http://127.0.0.1:8080", "http://localhost:8080", "http://[::1]:8080"} {
		r.signIn(t, "viewer", withHeader("Origin", origin), withHeader("Sec-Fetch-Site", "same-origin"))
	}
}

// The fixture allows an address three failures a minute.
func TestInvalidKeysAreThrottledButValidOnesStillSignIn(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	for i := range 5 {
		w := r.do(http.MethodPost, "/console/session", signInBody("wf_test_x_y_z"), asJSON)
		if want := map[bool]int{true: 401, false: 429}[i < 3]; w.Code != want || (want == 429) != (w.Header().Get("Retry-After") == "60") {
			t.Errorf("guess %d: status %d, want %d (429 with Retry-After: 60)", i, w.Code, want)
		}
	}
	r.signIn(t, "viewer")
}

func TestSessionEndsOnTimeoutSignOutRevocationOrNewSignIn(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*fixture, string){
		"idle": func(r *fixture, _ string) { r.now = r.now.Add(IdleDefault) },
		"absolute": func(r *fixture, token string) {
			for range AbsoluteDefault / (IdleDefault / 2) {
				if r.callAPI(token, asActiveUser).Code != http.StatusTeapot {
					t.Error("the session ended before its absolute lifetime")
				}
				r.now = r.now.Add(IdleDefault / 2)
			}
		},
		"sign-out":    func(r *fixture, token string) { r.do(http.MethodDelete, "/console/session", "", withSession(token)) },
		"revocation":  func(r *fixture, _ string) { r.dir.Swap(r.keyTable(t, "viewer")) },
		"new sign-in": func(r *fixture, token string) { r.signIn(t, "viewer", withSession(token)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t, "")
			token, other := r.signIn(t, "viewer"), r.signIn(t, "owner")
			if !r.isSignedIn(token) || r.callAPI(token).Code != http.StatusTeapot {
				t.Fatal("a new session was refused")
			}
			end(r, token)
			if w := r.callAPI(token); r.isSignedIn(token) || w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), `"code":"unauthenticated"`) {
				t.Errorf("response %d %s, want an ended session and 401 unauthenticated", w.Code, w.Body)
			}
			if name == "sign-out" || name == "revocation" || name == "new sign-in" {
				if !r.isSignedIn(other) {
					t.Error("another key's session ended too")
				}
			}
		})
	}
}

// Background requests of an open page do not count as activity.
func TestOnlyUserActivityResetsTheIdleTimeout(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	for range 5 {
		r.now = r.now.Add(IdleDefault - time.Second)
		if r.callAPI(token, asActiveUser).Code != http.StatusTeapot {
			t.Fatal("an active user's session ended")
		}
	}
	for range 3 {
		r.now = r.now.Add(IdleDefault/3 - time.Second)
		if r.callAPI(token).Code != http.StatusTeapot {
			t.Fatal("the session ended before the idle timeout")
		}
	}
	r.now = r.now.Add(3 * time.Second)
	if r.callAPI(token, asActiveUser).Code != http.StatusUnauthorized {
		t.Error("background requests kept the session alive")
	}
}

func TestSessionCookieAuthorizesOnlySameOriginConnectCalls(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	token := r.signIn(t, "viewer")
	if w := r.callAPI(token); w.Code != http.StatusTeapot || !slices.Equal(r.apiCalls, []string{"/warifu.v1.S/M"}) {
		t.Fatalf("status %d and API calls %v, want 418 and one call", w.Code, r.apiCalls)
	}
	r.apiCalls = nil
	version := withHeader("Connect-Protocol-Version", "1")
	// Each value is the actual status minus the expected one.
	for name, statusDiff := range map[string]int{
		"no cookie":       r.do(http.MethodPost, "/console/api/warifu.v1.S/M", "{}", version).Code - http.StatusUnauthorized,
		"a forged cookie": r.callAPI(strings.Repeat("A", 43)).Code - http.StatusUnauthorized,
		"no version":      r.do(http.MethodPost, "/console/api/warifu.v1.S/M", "{}", withSession(token), asJSON).Code - http.StatusBadRequest,
		"GET":             r.do(http.MethodGet, "/console/api/warifu.v1.S/M", "", withSession(token), version).Code - http.StatusMethodNotAllowed,
		"a key as well":   r.callAPI(token, withHeader("Authorization", "Bearer "+r.keys["owner"])).Code - http.StatusBadRequest,
		"another site":    r.callAPI(token, withHeader("Sec-Fetch-Site", "cross-site")).Code - http.StatusForbidden,
		"another origin":  r.callAPI(token, withHeader("Origin", "https://evil.example")).Code - http.StatusForbidden,
	} {
		if statusDiff != 0 {
			t.Errorf("%s: the status differs from the expected one by %d", name, statusDiff)
		}
	}
	if len(r.apiCalls) > 0 {
		t.Errorf("the API was reached: %v", r.apiCalls)
	}
	if got := r.do(http.MethodPut, "/console/session", "", withSession(token)).Code; got != http.StatusMethodNotAllowed {
		t.Errorf("PUT of the session: status %d, want 405", got)
	}
}

func TestRoleFollowsFromScopesAndNeedsRead(t *testing.T) {
	t.Parallel()
	want := map[string]string{"claimer": "", "viewer": "viewer", "decider": "", "operator": "operator", "owner": "tenant admin"}
	for name, s := range scopesByKeyName {
		if got := roleOf(s); got != want[name] {
			t.Errorf("role of key %s = %q, want %q", name, got, want[name])
		}
	}
}

package console

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestSignIn: a key becomes a cookie that scripts and other sites do not get.
func TestSignIn(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	w := r.do(http.MethodPost, "/console/session", message(r.keys["owner"]), asJSON)
	set := w.Header().Get("Set-Cookie")
	for _, want := range []string{"__Host-warifu-session=", "Path=/", "Secure", "HttpOnly", "SameSite=Strict"} {
		if !strings.Contains(set, want) {
			t.Errorf("the cookie lacks %s: %s", want, set)
		}
	}
	if strings.Contains(set, "Domain") || w.Header().Get("Cache-Control") != "no-store" || strings.Contains(w.Body.String(), r.keys["owner"][20:]) {
		t.Errorf("%s, %v, %s", set, w.Header(), w.Body)
	}
	token := cookieOf(t, w)
	if key, secret, _ := strings.Cut(token, "."); key != r.ids["owner"].ID || len(secret) != 86 {
		t.Errorf("%d characters of token", len(token))
	}
	var got identity
	if err := json.Unmarshal(r.do(http.MethodGet, "/console/session", "", cookie(token)).Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	if got.KeyID != r.ids["owner"].ID || got.Tenant != "shop" || got.Platform || got.Role != "tenant admin" || got.Version != "v1" ||
		!slices.Equal(got.Scopes, []string{"read", "resolve", "admin:tenant"}) || !got.ExpiresAt.Equal(r.now.Add(AbsoluteDefault)) || got.IdleSeconds != 1800 {
		t.Errorf("%+v", got)
	}
}

// TestNotSignedIn: whatever is wrong, there is no session.
func TestNotSignedIn(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	good := message(r.keys["viewer"])
	for name, row := range map[string]struct {
		body string
		opts []asked
		code int
	}{
		"a form's type":         {good, []asked{with("Content-Type", "text/plain")}, 400},
		"no type":               {good, nil, 400},
		"no JSON":               {"key", []asked{asJSON}, 400},
		"no key":                {"{}", []asked{asJSON}, 400},
		"a long body":           {message(strings.Repeat("x", keyBytesMax)), []asked{asJSON}, 400},
		"a key that claims":     {message(r.keys["claimer"]), []asked{asJSON}, 403},
		"a key that decides":    {message(r.keys["decider"]), []asked{asJSON}, 403},
		"plain HTTP, elsewhere": {good, []asked{asJSON, with("Origin", "http://console.example"), with("Sec-Fetch-Site", "same-origin")}, 403},
		"another site":          {good, []asked{asJSON, with("Sec-Fetch-Site", "cross-site")}, 403},
		"another host":          {good, []asked{asJSON, with("Sec-Fetch-Site", "same-site")}, 403},
		"another origin":        {good, []asked{asJSON, with("Origin", "https://evil.example")}, 403},
	} {
		w := r.do(http.MethodPost, "/console/session", row.body, row.opts...)
		if w.Code != row.code || w.Header().Get("Set-Cookie") != "" {
			t.Errorf("%s: %d %v %s", name, w.Code, w.Header(), w.Body)
		}
	}
	for _, origin := range []string{"https://console.example", "http://127.0.0.1:8080", "http://localhost:8080", "http://[::1]:8080"} {
		r.signIn(t, "viewer", with("Origin", origin), with("Sec-Fetch-Site", "same-origin"))
	}
}

// TestGuessing: keys that are not valid are counted by address, and valid ones go on.
func TestGuessing(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	for i := range 5 {
		w := r.do(http.MethodPost, "/console/session", message("wf_test_x_y_z"), asJSON)
		if want := map[bool]int{true: 401, false: 429}[i < 3]; w.Code != want || (want == 429) != (w.Header().Get("Retry-After") == "60") {
			t.Errorf("guess %d: %d", i, w.Code)
		}
	}
	r.signIn(t, "viewer")
}

// TestEnds: a session ends by each of its ends, and no other.
func TestEnds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*rig, string){
		"idle": func(r *rig, _ string) { r.now = r.now.Add(IdleDefault) },
		"absolute": func(r *rig, token string) {
			for range AbsoluteDefault / (IdleDefault / 2) {
				if r.call(token, there).Code != http.StatusTeapot {
					t.Error("it ended early")
				}
				r.now = r.now.Add(IdleDefault / 2)
			}
		},
		"sign-out":    func(r *rig, token string) { r.do(http.MethodDelete, "/console/session", "", cookie(token)) },
		"revocation":  func(r *rig, _ string) { r.dir.Swap(r.table(t, "viewer")) },
		"new sign-in": func(r *rig, token string) { r.signIn(t, "viewer", cookie(token)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := setup(t, "")
			token, other := r.signIn(t, "viewer"), r.signIn(t, "owner")
			if !r.lives(token) || r.call(token).Code != http.StatusTeapot {
				t.Fatal("it never lived")
			}
			end(r, token)
			if w := r.call(token); r.lives(token) || w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), `"code":"unauthenticated"`) {
				t.Errorf("it lives on: %d %s", w.Code, w.Body)
			}
			if name == "sign-out" || name == "revocation" || name == "new sign-in" {
				if !r.lives(other) {
					t.Error("another's session ended too")
				}
			}
		})
	}
}

// TestIdle: a session lives on for whoever is there, and not for a page that refreshes
// itself.
func TestIdle(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	for range 5 {
		r.now = r.now.Add(IdleDefault - time.Second)
		if r.call(token, there).Code != http.StatusTeapot {
			t.Fatal("it ended while it was used")
		}
	}
	for range 3 {
		r.now = r.now.Add(IdleDefault/3 - time.Second)
		if r.call(token).Code != http.StatusTeapot {
			t.Fatal("it ended early")
		}
	}
	r.now = r.now.Add(3 * time.Second)
	if r.call(token, there).Code != http.StatusUnauthorized {
		t.Error("a page that nobody touched kept it alive")
	}
}

// TestAPI: the cookie is good for calls of the page, and for nothing else.
func TestAPI(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	token := r.signIn(t, "viewer")
	if w := r.call(token); w.Code != http.StatusTeapot || !slices.Equal(r.reached, []string{"/warifu.v1.S/M"}) {
		t.Fatalf("%d, reached %v", w.Code, r.reached)
	}
	r.reached = nil
	version := with("Connect-Protocol-Version", "1")
	for name, w := range map[string]int{
		"no cookie":      r.do(http.MethodPost, "/console/api/warifu.v1.S/M", "{}", version).Code - http.StatusUnauthorized,
		"a made-up one":  r.call(strings.Repeat("A", 43)).Code - http.StatusUnauthorized,
		"no version":     r.do(http.MethodPost, "/console/api/warifu.v1.S/M", "{}", cookie(token), asJSON).Code - http.StatusBadRequest,
		"GET":            r.do(http.MethodGet, "/console/api/warifu.v1.S/M", "", cookie(token), version).Code - http.StatusMethodNotAllowed,
		"a key besides":  r.call(token, with("Authorization", "Bearer "+r.keys["owner"])).Code - http.StatusBadRequest,
		"another site":   r.call(token, with("Sec-Fetch-Site", "cross-site")).Code - http.StatusForbidden,
		"another origin": r.call(token, with("Origin", "https://evil.example")).Code - http.StatusForbidden,
	} {
		if w != 0 {
			t.Errorf("%s: off by %d", name, w)
		}
	}
	if len(r.reached) > 0 {
		t.Errorf("the API was reached: %v", r.reached)
	}
	if got := r.do(http.MethodPut, "/console/session", "", cookie(token)).Code; got != http.StatusMethodNotAllowed {
		t.Errorf("PUT: %d", got)
	}
}

func TestRoles(t *testing.T) {
	t.Parallel()
	want := map[string]string{"claimer": "", "viewer": "viewer", "decider": "", "operator": "operator", "owner": "tenant admin"}
	for name, s := range scopes {
		if got := roleOf(s); got != want[name] {
			t.Errorf("%s is %q", name, got)
		}
	}
}

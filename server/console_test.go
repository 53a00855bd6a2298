package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/storagetest"
)

// browser sends requests as the console's page does.
type browser struct {
	*testServer
	cookie *http.Cookie
}

func withConsole(c *server.Config) { c.Console, c.PublicPath = true, "/warifu" }

func (b *browser) do(method, path, body string, header ...string) *httptest.ResponseRecorder {
	q := httptest.NewRequest(method, "http://127.0.0.1"+path, strings.NewReader(body))
	for i := 0; i < len(header); i += 2 {
		q.Header.Set(header[i], header[i+1])
	}
	if b.cookie != nil {
		q.AddCookie(b.cookie)
	}
	w := httptest.NewRecorder()
	b.server.Handler().ServeHTTP(w, q)
	return w
}

func (b *browser) signIn(key string) {
	b.t.Helper()
	w := b.do(http.MethodPost, "/warifu/console/session", `{"key":"`+b.keys[key]+`"}`, "Content-Type", "application/json")
	if w.Code != http.StatusOK {
		b.t.Fatalf("sign-in: status %d, want 200: %s", w.Code, w.Body)
	}
	b.cookie = w.Result().Cookies()[0]
}

// call invokes the API through the console, and returns the status and the JSON body.
func (b *browser) call(method, body string) (int, map[string]any) {
	b.t.Helper()
	w := b.do(http.MethodPost, "/warifu/console/api/"+method, body, "Content-Type", "application/json", "Connect-Protocol-Version", "1")
	var got map[string]any
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
		b.t.Fatalf("%s: status %d with a body that is not JSON: %s", method, w.Code, w.Body)
	}
	return w.Code, got
}

// The session cookie is not accepted outside the console.
func TestConsoleSessionHasExactlyItsKeysPermissions(t *testing.T) {
	t.Parallel()
	r := newInstallation(t, withConsole).testServer
	claim := `{"consumer":"orders","eventId":"e","attemptId":"` + attemptA + `"}`
	shop, other, reader := &browser{testServer: r}, &browser{testServer: r}, &browser{testServer: r}
	shop.signIn("shop")
	other.signIn("other")
	reader.signIn("read only")
	if code, got := shop.call("warifu.v1.ClaimService/Claim", claim); code != http.StatusOK || got["decision"] != "DECISION_GRANTED" {
		t.Fatalf("claim: status %d, %v, want a grant", code, got)
	}
	list := func(b *browser) string {
		code, got := b.call("warifu.v1.ClaimAdminService/ListClaims", "{}")
		claims, _ := got["claims"].([]any)
		return fmt.Sprint(code, " ", len(claims))
	}
	if got := list(shop) + ", " + list(other) + ", " + list(reader); got != "200 1, 200 0, 200 1" {
		t.Errorf("status and claim count for shop, other and reader = %s, want 200 1, 200 0, 200 1", got)
	}
	if code, got := reader.call("warifu.v1.ClaimService/Claim", claim); code != http.StatusForbidden || got["code"] != "permission_denied" {
		t.Errorf("claim with a read-only session: status %d, %v, want 403", code, got)
	}
	for _, path := range []string{"/warifu.v1.ClaimAdminService/ListClaims", "/warifu/warifu.v1.ClaimAdminService/ListClaims"} {
		if w := shop.do(http.MethodPost, path, "{}", "Content-Type", "application/json", "Connect-Protocol-Version", "1"); w.Code != http.StatusUnauthorized {
			t.Errorf("cookie at %s: status %d, want 401", path, w.Code)
		}
	}
	// Each call checks the key's current state, not its state at sign-in.
	r.dir.Swap(r.undeclared)
	if code, _ := shop.call("warifu.v1.ClaimAdminService/ListClaims", "{}"); code != http.StatusOK {
		t.Errorf("after a reload that keeps the key: status %d, want 200", code)
	}
	none, err := tenant.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	r.dir.Swap(none)
	if code, _ := shop.call("warifu.v1.ClaimAdminService/ListClaims", "{}"); code != http.StatusUnauthorized {
		t.Errorf("after the key was removed: status %d, want 401", code)
	}
	if log := r.log.String(); strings.Contains(log, r.keys["shop"][20:]) || strings.Contains(log, shop.cookie.Value) {
		t.Error("a secret is in the log")
	}
}

func TestServersOfOneStoreShareSessionsAndListEachOther(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, withConsole)
	second := newTestServer(t, withConsole, func(c *server.Config) {
		c.Clock, c.Directory = in.clock.Now, in.dir
		c.Platform = &server.Platform{
			Registry: in.registryStore, Refresh: func(context.Context) error { return nil }, Owner: "other", Name: "two",
			Pause: func(ctx context.Context, _ time.Duration) error { <-ctx.Done(); return ctx.Err() },
		}
	})
	one, two := &browser{testServer: in.testServer}, &browser{testServer: second}
	one.signIn("platform")
	two.cookie = one.cookie
	var all []any
	poll.Eventually(t, "both servers to be listed", func() bool {
		_, got := two.call("warifu.v1.OverviewService/ListServers", "{}")
		all, _ = got["servers"].([]any)
		return len(all) == 2
	})
	// Each entry is a server's name, and whether it is the one that responded to this call.
	for i, want := range []string{"test <nil>", "two true"} {
		s, _ := all[i].(map[string]any)
		if text := fmt.Sprint(s["name"], " ", s["answers"]); text != want || s["heard"] != "0s" || s["startTime"] == nil || s["silent"] != nil {
			t.Errorf("server = %v, want name and answers %s, with a current heartbeat", s, want)
		}
	}
	one.do(http.MethodDelete, "/warifu/console/session", "")
	in.clock.Advance(5 * time.Second)
	if code, _ := two.call("warifu.v1.OverviewService/ListServers", "{}"); code != http.StatusUnauthorized {
		t.Errorf("after signing out at the other server: status %d, want 401", code)
	}
}

func TestConsoleAPIRequiresASession(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, withConsole)
	b := &browser{testServer: in.testServer}
	n := 0
	for spec := range in.server.Connect().Specs() {
		n++
		w := b.do(http.MethodPost, "/warifu/console/api"+spec.Procedure, "{}", "Content-Type", "application/json", "Connect-Protocol-Version", "1")
		if w.Code != http.StatusUnauthorized {
			t.Errorf("%s: status %d, want 401", spec.Procedure, w.Code)
		}
	}
	if n < 40 {
		t.Errorf("%d procedures, want at least 40", n)
	}
}

func TestConsoleCallsCountAgainstTheTenantsQuota(t *testing.T) {
	t.Parallel()
	r := newInstallation(t, withConsole, func(c *server.Config) {
		var err error
		if c.Quotas, err = quota.New(quota.Config{Monotonic: func() time.Duration { return 0 }}); err != nil {
			t.Fatal(err)
		}
		c.QuotaDefaults = quota.Limits{Requests: 5}
	})
	b := &browser{testServer: r.testServer}
	b.signIn("shop")
	lookup := `{"consumer":"orders","eventId":"e"}`
	codes := map[int]int{}
	for range 20 { // immediate retries are delayed
		code, _ := b.call("warifu.v1.ClaimService/Lookup", lookup)
		codes[code]++
	}
	if codes[http.StatusOK] == 0 || codes[http.StatusTooManyRequests] == 0 || len(codes) != 2 {
		t.Errorf("status counts = %v, want only 200s and 429s, and some of each", codes)
	}
	// The gate rejects immediate retries early, without logging each one.
	if n := strings.Count(r.log.String(), `"code":"resource_exhausted"`); n == 0 || n >= codes[http.StatusTooManyRequests] {
		t.Errorf("%d of %d rejections are logged, want some but not all", n, codes[http.StatusTooManyRequests])
	}
}

// The redirect includes the public path. Other clients get 404.
func TestRootRedirectsBrowsersToTheConsole(t *testing.T) {
	t.Parallel()
	with, without := &browser{testServer: newInstallation(t, withConsole).testServer}, &browser{testServer: newTestServer(t)}
	const html = "text/html,*/*"
	for _, row := range []struct {
		b            *browser
		path, accept string
		code         int
		location     string
	}{
		{with, "/", html, 302, "/warifu/console/"},
		{with, "/warifu/", html, 302, "/warifu/console/"},
		{with, "/warifu/console", html, 302, "/warifu/console/"},
		{with, "/", "*/*", 404, ""},
		{with, "/warifu/console/", html, 200, ""},
		{with, "/console/", html, 200, ""},
		{with, "/warifu/livez", "*/*", 200, ""},
		{with, "/warifux/livez", "*/*", 404, ""},
		{without, "/", html, 404, ""},
		{without, "/console/", html, 404, ""},
	} {
		w := row.b.do(http.MethodGet, row.path, "", "Accept", row.accept)
		if w.Code != row.code || w.Header().Get("Location") != row.location {
			t.Errorf("%s: status %d, location %q, want %d, %q", row.path, w.Code, w.Header().Get("Location"), row.code, row.location)
		}
	}
	for _, path := range []string{"warifu", "/warifu/", "/a//b", "/a b", "/..", "//evil.example"} {
		_, err := server.New(server.Config{Store: with.store, Directory: with.dir, Clock: storagetest.NewClock(storagetest.Start).Now, PublicPath: path})
		if err == nil {
			t.Errorf("the invalid public path %q was accepted", path)
		}
	}
}

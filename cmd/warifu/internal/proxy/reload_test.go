package proxy

import (
	"encoding/hex"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestSIGHUPReloadsSecretFiles(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer app.Close()
	file := writeFile(t, "old")
	p := in.startProxy(app.URL, "--routes", writeFile(t, "routes: [{path: /hook, webhook: github, secret_files: ["+file+"]}]"))
	deliver := func(secret, status string) {
		t.Helper()
		request, err := http.NewRequest(http.MethodPost, p.url+"/hook", strings.NewReader("{}"))
		must(t, err)
		request.Header = http.Header{"X-Github-Delivery": {"1"}, "X-Hub-Signature-256": {"sha256=" + hex.EncodeToString(sign(secret, "{}"))}}
		if got := summarize(app.Client().Do(request)); !strings.HasPrefix(got, status) {
			t.Errorf("signed with %q: %s, want %s", secret, got, status)
		}
	}
	// An empty file cannot be used, so the secret "new" stays in effect.
	for _, step := range []struct{ contents, log string }{{"new", "(reloaded)"}, {"", "(cannot be used)"}} {
		must(t, os.WriteFile(file, []byte(step.contents), 0o600))
		p.MustSignal(t, syscall.SIGHUP)
		p.MustAwaitOutput(t, step.log)
		deliver("new", "200")
		deliver("old", "403")
	}
}

func TestSIGHUPReloadsRoutes(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	secret, file := writeFile(t, jwtSecret), writeFile(t, "routes: [{path: /pay, pass_through: true}]")
	r, p := in.startProxyFixture(t, respondOK, "--routes", file, "--principal-cookie", "sid")
	reload := func(routes, log string) {
		must(t, os.WriteFile(file, []byte(routes), 0o600))
		p.MustSignal(t, syscall.SIGHUP)
		p.MustAwaitOutput(t, log)
	}
	// At first /pay passes through. After the reload it needs a JWT, and other paths still use the cookie.
	// The last argument counts the requests that have reached the service.
	r.wantResponseAndRuns(r.send("POST /pay", "", keyHeader), "200 ok", 1)
	reload("routes: [{path: /pay, principal_jwt: {issuer: idp, audience: shop, secret_files: ["+secret+"]}}]", "(applied the routes)")
	r.wantResponseAndRuns(r.send("POST /pay", "", keyHeader), "401 token-invalid", 1)
	r.wantResponseAndRuns(r.send("POST /pay", "", keyHeader, bearer(jwtSecret, "alice", time.Hour)), "200 ok", 2)
	r.wantResponseAndRuns(r.send("POST /other", "", keyHeader, "Cookie: sid=1"), "200 ok", 3)

	// The invalid file changes no route, and the secret still rotates.
	must(t, os.WriteFile(secret, []byte(jwtSecret+"2"), 0o600))
	reload("routes: [{path: /pay, pass_through: true}, {path: /b, trailing_slash: yes}]", "(trailing_slash)")
	r.wantResponseAndRuns(r.send("POST /pay", "", keyHeader, bearer(jwtSecret, "alice", time.Hour)), "401 token-invalid", 3)
	r.wantResponseAndRuns(r.send("POST /pay", "", keyHeader, bearer(jwtSecret+"2", "alice", time.Hour)), "200 ok", 3)
}

func (r *proxyFixture) reload(routes string) {
	r.t.Helper()
	must(r.t, r.handler.reloadSecrets())
	must(r.t, r.handler.reloadRoutes(r.t.Context(), writeFile(r.t, routes), &testDefaults))
}

func TestReloadKeepsUnchangedMiddleware(t *testing.T) {
	t.Parallel()
	route := "{path: /pay, principal_jwt: {issuer: idp, audience: shop, secret_files: [" + writeFile(t, jwtSecret) + "]}}"
	r := newProxyFixture(t, fixtureOptions{routes: "routes: [" + route + "]"}, respondOK)
	before := (*r.handler.routes.Load())[0]
	r.reload("routes: [{path: /new}, " + route + "]")
	if (*r.handler.routes.Load())[1] != before {
		t.Error("the route has a new middleware, which does not know the requests in flight")
	}
}

// A route's "previous" settings look up old keys, which needs the read scope. The rejected reload keeps
// the old route, so the request succeeds.
func TestReloadRejectsPreviousWithoutTheReadScope(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	apiKey := regexp.MustCompile(`wf_live_\S+`).FindString(in.run("keys", "create", "--scope", "claim", "--reason", "test"))
	file := writeFile(t, "routes: [{path: /pay}]")
	r, p := in.startProxyFixture(t, respondOK, "--routes", file, "--api-key-file", writeFile(t, apiKey))
	must(t, os.WriteFile(file, []byte("routes: [{path: /pay, scope_headers: [Host], previous: {}}]"), 0o600))
	p.MustSignal(t, syscall.SIGHUP)
	p.MustAwaitOutput(t, "(reloaded)")
	r.wantResponseAndRuns(r.send("POST /pay", "", keyHeader, asAlice), "200 ok", 1)
}

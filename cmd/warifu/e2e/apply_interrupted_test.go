package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// withholdResponse returns the URL of a proxy that never passes on the server's response to method.
func withholdResponse(t *testing.T, server, method string) (proxyURL string, withheld func() bool) {
	t.Helper()
	target, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	var held atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {}
	proxy.ModifyResponse = func(res *http.Response) error {
		ctx := res.Request.Context()
		if strings.HasSuffix(res.Request.URL.Path, "/"+method) {
			held.Store(true)
			<-ctx.Done()
		}
		return ctx.Err()
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	return front.URL, held.Load
}

// Before `warifu apply` creates a secret, it writes a ".pending" marker file to the --keys directory.
// Later runs name a marker that is left in a warning.
func TestApplyReportsASecretThatAKilledRunDidNotSave(t *testing.T) {
	t.Parallel()
	for method, c := range map[string]struct{ declared, removed, warning string }{
		"CreateKey":  {"keys: [{name: workers, scopes: [claim]}]", "keys: []", "shop.workers.key.pending"},
		"PutWebhook": {"webhook: {url: 'http://127.0.0.1:1/'}", "webhook: {}", "shop.webhook.secret.pending"},
	} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			s := &applyFixture{workDir: newWorkDir(t)}
			server := s.startDev("--tenant-webhook-allow-hosts", "127.0.0.1")
			s.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
			file, keys := "tenants: [{name: shop, "+c.declared+"}]", s.path("keys")

			// The run is killed after the server has created the secret, and before the response arrives.
			proxy, withheld := withholdResponse(t, server.url, method)
			killed := s.start("apply", "-f", s.write("first.yaml", file), "--reason", "r", "--keys", keys, "--url", proxy)
			killed.MustAwait(t, "to create the secret", withheld)
			killed.Kill()

			s.apply(file, "--keys", keys, "--dry-run").Want(t, exit.OK, "no change", c.warning)
			s.apply(file, "--keys", keys).Want(t, exit.OK, "no change", c.warning)

			// Removing the key or webhook and declaring it again saves a new secret, which ends the warning.
			s.apply("tenants: [{name: shop, "+c.removed+"}]", "--prune", "--yes").Want(t, exit.OK, "applied 1 change", "")
			for _, want := range []string{"applied 1 change", "no change"} {
				got := s.apply(file, "--keys", keys)
				if got.Want(t, exit.OK, want, ""); strings.Contains(got.Stderr, c.warning) {
					t.Errorf("got a warning about a secret that is replaced: %s", got.Stderr)
				}
			}
			if saved, err := os.ReadDir(keys); err != nil || len(saved) != 1 {
				t.Errorf("the key directory holds %v (%v), want only the new secret", saved, err)
			}
		})
	}
}

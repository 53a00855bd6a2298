package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/warifu/warifu/server"
)

func TestDocsAreServedWithoutAKeyUnlessDisabled(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*server.Config){
		"alone":              func(c *server.Config) { c.Docs = true },
		"below a path":       func(c *server.Config) { c.Docs, c.PublicPath = true, "/warifu" },
		"beside the console": func(c *server.Config) { withConsole(c); c.Docs = true },
		"off":                withConsole,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := &browser{testServer: newInstallation(t, change).testServer}
			for _, path := range []string{"/docs/", "/warifu/docs/", "/docs/openapi.json"} {
				want := http.StatusOK
				if name == "off" || (name == "alone" && strings.HasPrefix(path, "/warifu")) {
					want = http.StatusNotFound
				}
				w := b.do(http.MethodGet, path, "", "Accept", "text/html")
				if w.Code != want {
					t.Errorf("%s: %d, want %d", path, w.Code, want)
				}
				if h := w.Header(); want == http.StatusOK && (h.Get("Cache-Control") != "no-cache" || h.Get("X-Content-Type-Options") != "nosniff" || h.Get("ETag") == "") {
					t.Errorf("%s: headers = %v, want no-cache, nosniff and an ETag", path, h)
				}
			}
			if w := b.do(http.MethodPost, "/warifu.v1.ClaimService/Claim", "{}", "Content-Type", "application/json"); w.Code != http.StatusUnauthorized {
				t.Errorf("API call without a key: status %d, want 401", w.Code)
			}
		})
	}
}

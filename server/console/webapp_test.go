package console

import (
	"io/fs"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

var html = with("Accept", "text/html,application/xhtml+xml")

// TestPage: the page has a nonce of its own each time, which its policy names, and
// finds its files below whatever path browsers see.
func TestPage(t *testing.T) {
	t.Parallel()
	nonces := map[string]bool{}
	for _, public := range []string{"", "/warifu", "/a/b.c"} {
		r := setup(t, public)
		for _, path := range []string{"/console/", "/console/claims", "/console/claims/deep?open=%3Cscript%3E"} {
			w := r.do(http.MethodGet, path, "", html)
			body := w.Body.String()
			if w.Code != http.StatusOK || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") || w.Header().Get("Cache-Control") != "no-store" {
				t.Fatalf("%s: %d %v", path, w.Code, w.Header())
			}
			nonce := regexp.MustCompile(`csp-nonce" content="([A-Za-z0-9_-]{22})"`).FindStringSubmatch(body)
			if nonce == nil || nonces[nonce[1]] {
				t.Fatalf("no new nonce in %s", body)
			}
			nonces[nonce[1]] = true
			policy := w.Header().Get("Content-Security-Policy")
			for _, want := range []string{"default-src 'none'", "script-src 'self';", "style-src 'self' 'nonce-" + nonce[1] + "'", "frame-ancestors 'none'", "base-uri 'none'", "form-action 'none'"} {
				if !strings.Contains(policy, want) {
					t.Errorf("the policy lacks %s: %s", want, policy)
				}
			}
			if strings.Contains(policy, "unsafe") {
				t.Errorf("the policy: %s", policy)
			}
			for _, want := range []string{`src="` + public + `/console/assets/index-abc.js"`, `src="` + public + `/console/theme.js"`, `content="` + public + `/console/"`} {
				if !strings.Contains(body, want) {
					t.Errorf("below %q the page lacks %s:\n%s", public, want, body)
				}
			}
			if strings.Contains(body, "script>\"") || strings.Contains(body, "%3C") {
				t.Errorf("the address is in the page: %s", body)
			}
		}
	}
}

// TestFiles: what is a file is served as one, and nothing else is.
func TestFiles(t *testing.T) {
	t.Parallel()
	r := setup(t, "")
	for _, row := range []struct {
		method, path, accept string
		code                 int
		kind, cache          string
	}{
		{http.MethodGet, "/console/assets/index-abc.js", "*/*", 200, "text/javascript", "public, max-age=31536000, immutable"},
		{http.MethodGet, "/console/theme.js", "*/*", 200, "text/javascript", "no-cache"},
		{http.MethodGet, "/console/icon.svg", "*/*", 200, "image/svg+xml", "no-cache"},
		{http.MethodGet, "/console/assets/gone.js", "text/html", 404, "", ""},
		{http.MethodGet, "/console/gone.js", "text/html", 404, "", ""},
		{http.MethodGet, "/console/assets/", "text/html", 404, "", ""},
		{http.MethodGet, "/console/claims", "application/json", 406, "", ""},
		{http.MethodPost, "/console/claims", "text/html", 405, "", ""},
		{http.MethodGet, "/console/", "*/*", 200, "text/html", "no-store"},
		{http.MethodGet, "/console/claims/a%2F%2Fb.c", "text/html", 200, "text/html", "no-store"},
		{http.MethodGet, "/console//claims", "text/html", 404, "", ""},
		{http.MethodGet, "/console/./claims", "text/html", 404, "", ""},
		{http.MethodGet, "/console/%2e%2e/%2e%2e/etc/passwd", "application/json", 406, "", ""},
		{http.MethodGet, "/console/assets/%2e%2e/%2e%2e/%2e%2e/etc/passwd", "application/json", 406, "", ""},
	} {
		w := r.do(row.method, row.path, "", with("Accept", row.accept))
		if w.Code != row.code || !strings.HasPrefix(w.Header().Get("Content-Type"), row.kind) || row.cache != "" && w.Header().Get("Cache-Control") != row.cache {
			t.Errorf("%s %s: %d %v", row.method, row.path, w.Code, w.Header())
		}
	}
}

// TestUnbuilt: a page without a place for its nonce is refused at the start.
func TestUnbuilt(t *testing.T) {
	t.Parallel()
	for name, files := range map[string]fs.FS{
		"no page": fstest.MapFS{}, "no nonce": fstest.MapFS{"index.html": {Data: []byte("{{.Base}}")}},
		"no template": fstest.MapFS{"index.html": {Data: []byte("{{.Base}} {{.Nonce}} {{")}}, "an unknown place": fstest.MapFS{"index.html": {Data: []byte("{{.Base}} {{.Nonce}} {{.X}}")}},
	} {
		if _, err := newPage(files, "/console/", false); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	if _, err := newPage(Files(), "/console/", true); err != nil {
		t.Errorf("the page that is built: %v", err)
	}
	if _, err := New(Config{Files: built}); err == nil {
		t.Error("a configuration of nothing but files is taken")
	}
}

package console

import (
	"io/fs"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

var acceptHTML = withHeader("Accept", "text/html,application/xhtml+xml")

// The page must also link its files under the public path, and not reflect the URL.
func TestPageHasAFreshNonceAndAStrictContentPolicy(t *testing.T) {
	t.Parallel()
	nonces := map[string]bool{}
	for _, public := range []string{"", "/warifu", "/a/b.c"} {
		r := newFixture(t, public)
		for _, path := range []string{"/console/", "/console/claims", "/console/claims/deep?open=%3Cscript%3E"} {
			w := r.do(http.MethodGet, path, "", acceptHTML)
			body := w.Body.String()
			if w.Code != http.StatusOK || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") || w.Header().Get("Cache-Control") != "no-store" {
				t.Fatalf("%s: response %d %v, want 200 with HTML and no-store", path, w.Code, w.Header())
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
				t.Errorf("the policy allows something unsafe: %s", policy)
			}
			for _, want := range []string{`src="` + public + `/console/assets/index-abc.js"`, `src="` + public + `/console/theme.js"`, `content="` + public + `/console/"`} {
				if !strings.Contains(body, want) {
					t.Errorf("with public path %q the page lacks %s:\n%s", public, want, body)
				}
			}
			if strings.Contains(body, "script>\"") || strings.Contains(body, "%3C") {
				t.Errorf("the page reflects the request URL: %s", body)
			}
		}
	}
}

func TestPathsGetTheRightStatusContentTypeAndCaching(t *testing.T) {
	t.Parallel()
	r := newFixture(t, "")
	for _, row := range []struct {
		method, path, accept string
		code                 int
		contentType, cache   string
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
		w := r.do(row.method, row.path, "", withHeader("Accept", row.accept))
		if w.Code != row.code || !strings.HasPrefix(w.Header().Get("Content-Type"), row.contentType) || row.cache != "" && w.Header().Get("Cache-Control") != row.cache {
			t.Errorf("%s %s: response %d %v, want %d, type %q, cache %q", row.method, row.path, w.Code, w.Header(), row.code, row.contentType, row.cache)
		}
	}
}

func TestInvalidPageTemplateIsRejectedAtStartup(t *testing.T) {
	t.Parallel()
	for name, files := range map[string]fs.FS{
		"no page": fstest.MapFS{}, "no nonce": fstest.MapFS{"index.html": {Data: []byte("{{.Base}}")}},
		"bad syntax": fstest.MapFS{"index.html": {Data: []byte("{{.Base}} {{.Nonce}} {{")}}, "unknown field": fstest.MapFS{"index.html": {Data: []byte("{{.Base}} {{.Nonce}} {{.X}}")}},
	} {
		if _, err := newPage(files, "/console/", false); err == nil {
			t.Errorf("%s: the page was accepted, want an error", name)
		}
	}
	if _, err := newPage(Files(), "/console/", true); err != nil {
		t.Errorf("the embedded page was rejected: %v", err)
	}
	if _, err := New(Config{Files: builtFiles}); err == nil {
		t.Error("New accepted a Config that has only Files")
	}
}

//go:build !race

// These tests render all of the project's documents on one goroutine, which is
// slow under the race detector and gives it nothing to find.

package docs

import (
	"compress/gzip"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	openapi "github.com/warifu/warifu/api"
	pages "github.com/warifu/warifu/docs"
)

var projectSite = sync.OnceValues(func() (*Site, error) {
	return New(Config{Pages: pages.Files, OpenAPI: openapi.OpenAPI, PublicPath: "/tally", Version: "v1.2.3"})
})

// sharedProjectSite renders the project's own documents once. A Site is immutable.
func sharedProjectSite(t *testing.T) *Site {
	t.Helper()
	s, err := projectSite()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestEveryProjectPageIsServedWithWorkingLinks(t *testing.T) {
	t.Parallel()
	s := sharedProjectSite(t)
	if len(s.pages) < 20 {
		t.Fatalf("%d pages, want at least 20", len(s.pages))
	}
	linkPattern := regexp.MustCompile(`(?:href|src|action)="([^"]*)"`)
	checked := map[string]bool{}
	for _, p := range s.pages {
		w := get(t, s, Path+p.urlPath())
		body := w.Body.String()
		if w.Code != http.StatusOK || strings.Count(body, "<h1") != 1 || !strings.Contains(body, `<html lang="en">`) {
			t.Errorf("%s: status %d, want 200 with one h1 and lang=en:\n%.500s", p.file, w.Code, body)
		}
		for _, forbidden := range []string{"<script", "style=", "raw HTML omitted", "onclick"} {
			if strings.Contains(body, forbidden) {
				t.Errorf("%s contains the forbidden %s", p.file, forbidden)
			}
		}
		for _, m := range linkPattern.FindAllStringSubmatch(body, -1) {
			if !checked[m[1]] { // every page repeats the navigation
				checked[m[1]] = true
				checkLink(t, s, p, m[1])
			}
		}
		raw := get(t, s, Path+p.file)
		if raw.Body.String() != string(p.source) || raw.Header().Get("Content-Type") != "text/markdown; charset=utf-8" {
			t.Errorf("%s: its Markdown is not served", p.file)
		}
	}
}

// checkLink requests a link within the site, or checks that a repository link's file exists.
func checkLink(t *testing.T, s *Site, p *page, link string) {
	t.Helper()
	target, _, _ := strings.Cut(link, "#")
	switch in, inRepository := strings.CutPrefix(target, repository); {
	case inRepository:
		if _, err := os.Stat(filepath.Join(root, in)); err != nil {
			t.Errorf("%s: %s: %v", p.file, link, err)
		}
	case strings.HasPrefix(link, "#"), strings.HasPrefix(link, "https://"), strings.HasPrefix(link, "http://127.0.0.1"), strings.HasPrefix(link, "http://localhost"):
	default:
		below, found := strings.CutPrefix(target, "/tally")
		if w := get(t, s, below); !found || w.Code != http.StatusOK {
			t.Errorf("%s: link %s: status %d, want 200 below the public path", p.file, link, w.Code)
		}
	}
}

func TestRoutesReturnTheirStatusRedirectAndCSP(t *testing.T) {
	t.Parallel()
	s := sharedProjectSite(t)
	for _, c := range []struct {
		method, url string
		code        int
		location    string
	}{
		{"GET", "/docs/", 200, ""},
		{"HEAD", "/docs/", 200, ""},
		{"GET", "/docs", 301, "/tally/docs/"},
		{"GET", "/docs/runbooks", 301, "/tally/docs/runbooks/"},
		{"GET", "/docs/operate/retention", 200, ""},
		{"GET", "/docs/operate/retention.md", 200, ""},
		{"GET", "/docs/style.css", 200, ""},
		{"GET", "/docs/openapi.json", 200, ""},
		{"GET", "/docs/search?q=lease", 200, ""},
		{"GET", "/docs/nothing", 404, ""},
		{"GET", "/docs/../docs.go", 404, ""},
		{"GET", "/docs/docs.go", 404, ""},
		{"POST", "/docs/", 405, ""},
		{"DELETE", "/docs/search", 405, ""},
	} {
		w := request(t, s, c.method, c.url)
		if w.Code != c.code || w.Header().Get("Location") != c.location {
			t.Errorf("%s %s: status %d, Location %q, want %d and %q", c.method, c.url, w.Code, w.Header().Get("Location"), c.code, c.location)
		}
		if got := w.Header().Get("Content-Security-Policy"); got != contentSecurityPolicy {
			t.Errorf("%s: Content-Security-Policy = %q, want the site's policy", c.url, got)
		}
		if c.method == "HEAD" && (w.Body.Len() != 0 || w.Header().Get("Content-Length") == "0") {
			t.Errorf("%s %s: %d bytes, Content-Length %s, want no body and the page's length", c.method, c.url, w.Body.Len(), w.Header().Get("Content-Length"))
		}
	}
	if got := get(t, s, "/docs/nothing"); !strings.Contains(got.Body.String(), "Page not found") || got.Header().Get("ETag") != "" {
		t.Errorf("missing page: headers %v, body %s, want Page not found without an ETag", got.Header(), got.Body)
	}
}

func TestEachEncodingHasItsOwnETagAndRevalidates(t *testing.T) {
	t.Parallel()
	s := sharedProjectSite(t)
	plain, gzipped := get(t, s, "/docs/operate/retention"), get(t, s, "/docs/operate/retention", "Accept-Encoding", "br, gzip;q=0.8")
	r, err := gzip.NewReader(gzipped.Body)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(r); err != nil || string(text) != plain.Body.String() || gzipped.Header().Get("Content-Encoding") != "gzip" {
		t.Errorf("gzip response: %v, headers %v, want the same text with Content-Encoding gzip", err, gzipped.Header())
	}
	tag, other := plain.Header().Get("ETag"), gzipped.Header().Get("ETag")
	if tag == "" || tag == other {
		t.Fatalf("ETags = %q and %q, want two different tags", tag, other)
	}
	for match, code := range map[string]int{tag: 304, `"x", W/` + tag: 304, "*": 304, other: 200, `"x"`: 200} {
		w := get(t, s, "/docs/operate/retention", "If-None-Match", match)
		if w.Code != code || (code == 304) != (w.Body.Len() == 0) || w.Header().Get("ETag") != tag {
			t.Errorf("If-None-Match %s: status %d, %d bytes, want %d with the ETag, and a body only for 200", match, w.Code, w.Body.Len(), code)
		}
	}
	if w := get(t, s, "/docs/operate/retention", "Accept-Encoding", "gzip;q=0"); w.Header().Get("Content-Encoding") != "" {
		t.Error("the response is compressed despite gzip;q=0")
	}
}

package compat

import (
	"encoding/json"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
)

// Each route is requested without credentials, from the released and the current server.
func TestReleasedRoutesReturnTheSameStatus(t *testing.T) {
	t.Parallel()
	var spec struct{ Paths map[string]any }
	if err := json.Unmarshal([]byte(readFile(t, filepath.Join(released.dir, "api/openapi.json"))), &spec); err != nil || len(spec.Paths) == 0 {
		t.Fatalf("the released OpenAPI document has %d paths: %v", len(spec.Paths), err)
	}
	routes := []string{
		"GET /livez", "GET /readyz", "GET /startupz", "GET /metrics",
		"GET /docs/", "GET /docs/openapi.json", "GET /console/", "GET /console/session",
		"POST /grpc.health.v1.Health/Check", "POST /grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
	}
	for path := range spec.Paths {
		routes = append(routes, "POST "+path)
	}
	routes = append(routes, releasedPages(t)...)
	old, now := startServer(t, released.binary), startServer(t, current.binary)
	for _, route := range routes {
		want, got := status(t, old.URL, route), status(t, now.URL, route)
		if want == http.StatusNotFound || want == http.StatusNotImplemented {
			t.Errorf("%s is not a released route: status %d", route, want)
		}
		if got != want {
			t.Errorf("%s: status %d, want %d as in the release", route, got, want)
		}
	}
}

// releasedPages returns the routes of the released documentation site, as HTML and as Markdown.
func releasedPages(t *testing.T) (routes []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(released.dir), "docs", func(name string, _ fs.DirEntry, err error) error {
		if page, ok := strings.CutSuffix(name, ".md"); ok {
			routes = append(routes, "GET /"+name, "GET /"+strings.TrimSuffix(page, "README"))
		}
		return err
	})
	if err != nil || len(routes) == 0 {
		t.Fatalf("the release has %d documentation routes: %v", len(routes), err)
	}
	return routes
}

func startServer(t *testing.T, binary string) *subprocess.Dev {
	t.Helper()
	return subprocess.MustStartDev(t, subprocess.DevCommand(binary, t.TempDir()))
}

func status(t *testing.T, url, route string) int {
	t.Helper()
	method, path, _ := strings.Cut(route, " ")
	req, err := http.NewRequestWithContext(t.Context(), method, url+path, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if err := res.Body.Close(); err != nil {
		t.Fatal(err)
	}
	return res.StatusCode
}

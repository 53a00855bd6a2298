package compat

import (
	"encoding/json"
	"fmt"
	"net/http"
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
		"GET /docs/", "GET /docs/openapi.json", "GET /console/",
		"POST /grpc.health.v1.Health/Check", "POST /grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
	}
	for path := range spec.Paths {
		routes = append(routes, "POST "+path)
	}
	old, now := startServer(t, released.binary), startServer(t, current.binary)
	var breaks []string
	for _, route := range routes {
		want, got := status(t, old.URL, route), status(t, now.URL, route)
		if want == http.StatusNotFound || want == http.StatusNotImplemented {
			t.Errorf("%s is not a released route: status %d", route, want)
		}
		if got != want {
			breaks = append(breaks, fmt.Sprintf("%s: status changed from %d to %d", route, want, got))
		}
	}
	requireListed(t, "route", breaks)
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

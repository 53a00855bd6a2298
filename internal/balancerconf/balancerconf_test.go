package balancerconf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// write adapts a shipped load balancer configuration for a local test. It must refuse to write one that
// still has an example address, here put back by an edit.
func TestShippedFilesGetLocalBackends(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"haproxy.cfg", "nginx.conf", "traefik-dynamic.yml", "Caddyfile"} {
		l := Local{Root: "../..", Dir: t.TempDir(), Backends: []string{"127.0.0.1:1", "127.0.0.1:2"}}
		if _, err := l.write(name); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(l.Dir, name))
		if err != nil || !strings.Contains(string(text), l.Backends[0]) || !strings.Contains(string(text), l.Backends[1]) {
			t.Errorf("%s lacks a backend: %v\n%s", name, err, text)
		}
		if _, err := l.write(name, l.Backends[0], "192.0.2.1:80"); err == nil {
			t.Errorf("%s was written with an example address", name)
		}
	}
}

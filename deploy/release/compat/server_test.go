package compat

import (
	"bufio"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var listenURL = regexp.MustCompile(`http://127\.0\.0\.1:\d+`)

// server is a running `warifu dev`.
type server struct{ url, apiKey string }

// startServer returns when the server is ready, and kills it when the test ends.
func startServer(t *testing.T, binary string) server {
	t.Helper()
	dir := t.TempDir()
	cmd := command(dir, nil, binary, "dev", "--listen", "127.0.0.1:0", "--data", "data")
	cmd.Stderr = t.Output()
	banner, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // fails only if the server has exited
		_ = cmd.Wait()         // reports the kill
	})
	for lines := bufio.NewScanner(banner); lines.Scan(); {
		if url := listenURL.FindString(lines.Text()); url != "" {
			return server{url, strings.TrimSpace(readFile(t, filepath.Join(dir, "data/dev.key")))}
		}
	}
	t.Fatalf("%s exited before it was ready", binary)
	return server{}
}

// env points the CLI and the SDK at s.
func (s server) env() []string { return []string{"WARIFU_URL=" + s.url, "WARIFU_API_KEY=" + s.apiKey} }

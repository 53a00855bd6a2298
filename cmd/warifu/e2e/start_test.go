package e2e

import (
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// The servers find these errors before they create a store.
func TestServersAndConfigPrintRejectTheSameBadSettings(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	short := f.write("short.key", "0123456789abcde\n")
	good := f.write("16.key", "0123456789abcdef\n")
	commands := append(f.serverCommands(), []string{"config", "print", "--effective"})
	for _, c := range []struct {
		name       string
		args       []string
		wantStderr string
	}{
		{"no page token key", []string{"--page-token-key-file", "none.key"}, "page_token_key_file: "},
		{"a short page token key", []string{"--page-token-key-file", short}, "page_token_key_file: " + short + " has 15 bytes; the key needs at least 16"},
		{"no hash key", []string{"--log-hash-key-file", "none.key"}, "log_hash_key_file: "},
		{"a short hash key", []string{"--log-hash-key-file", short}, "log_hash_key_file: " + short + " has 15 bytes"},
		{"open to the network", []string{"--listen", "0.0.0.0:0"}, "--insecure-listen"},
		{"no certificate", []string{"--tls-cert-file", "none.pem", "--tls-key-file", "none.pem"}, "none.pem"},
		{"no encryption key", []string{"--seal-key-files", "a=none.key"}, "none.key"},
		{"directory_max_age too short", []string{"--directory-max-age", "9s"}, "directory_max_age: must be 0 or at least 10s, not 9s"},
	} {
		for _, command := range commands {
			got := f.warifu(append(command, c.args...)...)
			if got.Code != exit.Usage || !strings.Contains(got.Stderr, c.wantStderr) || !strings.Contains(got.Stderr, "configuration: ") || got.Stdout != "" {
				t.Errorf("%s, %s: %+v, want %q", command[0], c.name, got, c.wantStderr)
			}
			if _, err := os.Stat(f.path("warifu-data")); err == nil {
				t.Fatalf("%s, %s: the data directory was created, want none", command[0], c.name)
			}
		}
	}
	f.warifu("config", "print", "--effective", "--page-token-key-file", good, "--log-hash-key-file", good, "--directory-max-age", "10s").
		Want(t, exit.OK, "directory_max_age: 10s", "")
}

func TestMetricsHaveGoAndProcessSeriesWithoutDuplicates(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.writeServeConfig()
	p := f.start("serve", "--config", "warifu.yaml", "--drain-delay", "0s", "--log-format", "json")
	p.url = "http://" + mustMatch(t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	text := p.metrics("/metrics")
	wanted := []string{"go_goroutines ", "go_info{", "go_memstats_heap_alloc_bytes ", "process_cpu_seconds_total ", "process_open_fds ", "warifu_build_info{"}
	if runtime.GOOS == "linux" { // macOS reports it only with cgo
		wanted = append(wanted, "process_resident_memory_bytes ")
	}
	for _, want := range wanted {
		if strings.Count(text, "\n"+want) != 1 {
			t.Errorf("want exactly one series %s", want)
		}
	}
	seen := map[string]bool{}
	for line := range strings.Lines(text) {
		series, _, _ := strings.Cut(line, " ")
		if !strings.HasPrefix(line, "#") && seen[series] {
			t.Errorf("the series %s appears twice", series)
		}
		seen[series] = true
	}
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0: %s", code, p.Stderr())
	}
}

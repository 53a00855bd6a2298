package main

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// TestStartRefusesBeforeItOpens: what a server cannot start with is found before
// there is a store, and `config print --effective` finds the same.
func TestStartRefusesBeforeItOpens(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.write("short.key", "0123456789abcde\n")
	f.write("16.key", "0123456789abcdef\n")
	commands := append(servers(), []string{"config", "print", "--effective"})
	for _, c := range []struct{ name, args, says string }{
		{"no page token key", "--page-token-key-file none.key", "page_token_key_file: "},
		{"a short page token key", "--page-token-key-file short.key", "page_token_key_file: short.key has 15 bytes; a key has 16 or more"},
		{"no hash key", "--log-hash-key-file none.key", "log_hash_key_file: "},
		{"a short hash key", "--log-hash-key-file short.key", "log_hash_key_file: short.key has 15 bytes"},
		{"open to the network", "--listen 0.0.0.0:0", "--insecure-listen"},
		{"no certificate", "--tls-cert-file none.pem --tls-key-file none.pem", "none.pem"},
		{"no sealing key", "--seal-key-files a=none.key", "none.key"},
		{"a short age", "--directory-max-age 9s", "directory_max_age: 9s is neither 0s nor at least 10s"},
	} {
		for _, command := range commands {
			got := f.warifu(append(command, strings.Fields(c.args)...)...)
			if got.code != exitUsage || !strings.Contains(got.stderr, c.says) || !strings.Contains(got.stderr, "configuration: ") || got.stdout != "" {
				t.Errorf("%s, %s: %+v, want %q", command[0], c.name, got, c.says)
			}
			if _, err := os.Stat(f.path("warifu-data")); err == nil {
				t.Fatalf("%s, %s: a store was made", command[0], c.name)
			}
		}
	}
	f.warifu("config", "print", "--effective", "--page-token-key-file", "16.key", "--log-hash-key-file", "16.key", "--directory-max-age", "10s").
		want(t, exitOK, "directory_max_age: 10s", "")
}

// TestProcessMetrics: a scrape has what Go and the system say of the process.
func TestProcessMetrics(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	f.configure()
	p := f.start("serve", "--config", "warifu.yaml", "--log-format", "json")
	p.url = "http://" + match(t, `"msg":"ready","listen":"([^"]+)"`, p.until(p.stderr, `"msg":"ready"`))
	text := p.metrics("/metrics")
	for _, want := range []string{"go_goroutines ", "go_info{", "go_memstats_heap_alloc_bytes ", "process_cpu_seconds_total ", "process_open_fds ", "process_resident_memory_bytes ", "warifu_build_info{"} {
		if strings.Count(text, "\n"+want) != 1 {
			t.Errorf("metrics lack %s", want)
		}
	}
	seen := map[string]bool{}
	for line := range strings.Lines(text) {
		series, _, _ := strings.Cut(line, " ")
		if !strings.HasPrefix(line, "#") && seen[series] {
			t.Errorf("%s is there twice", series)
		}
		seen[series] = true
	}
	p.signal(syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Errorf("exit code %d: %s", code, p.stderr)
	}
}

// TestProcessMetricsConflict: nothing else may register their names.
func TestProcessMetricsConflict(t *testing.T) {
	t.Parallel()
	m := &telemetry{registry: prometheus.NewPedanticRegistry()}
	if err := m.watchProcess(); err != nil {
		t.Fatal(err)
	}
	families, err := m.registry.Gather()
	if err != nil || len(families) < 20 {
		t.Errorf("%d families, %v", len(families), err)
	}
	if err := m.watchProcess(); err == nil {
		t.Error("two that conflict are taken")
	}
}

// TestSeedBesideAnUnreadableTenant: 'warifu dev' says which row has its name.
func TestSeedBesideAnUnreadableTenant(t *testing.T) {
	t.Parallel()
	_, team := tenant.NewKey("dev")
	_, operator := tenant.NewKey("dev")
	m := storagetest.NewRegistryModel(storagetest.NewClock(storagetest.Start).Now)
	if err := seed(t.Context(), m, team, operator); err != nil {
		t.Fatal(err)
	}
	m.Scribble(registry.TenantRef(1), "{")
	if err := seed(t.Context(), m, team, operator); err == nil || !strings.Contains(err.Error(), registry.TenantRef(1).String()) {
		t.Errorf("%v", err)
	}
}

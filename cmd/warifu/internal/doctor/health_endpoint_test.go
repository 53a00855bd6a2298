package doctor

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage/pebble"
)

func TestHealthChecksUseTheTLSFlags(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	live := func(flags ...string) error {
		cmd := Command(&system.System{Now: time.Now})
		cmd.SilenceUsage, cmd.SilenceErrors = true, true
		cmd.SetArgs(append(flags, "--live", "--timeout", "1m", "--url", server.URL))
		return cmd.ExecuteContext(t.Context())
	}
	if err := live("--ca-file", ca); err != nil {
		t.Errorf("with --ca-file: %v", err)
	}
	if live() == nil {
		t.Error("an unknown CA was trusted without --ca-file")
	}
}

func TestServerWithAFullDiskIsReadyButUnhealthy(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("strict") {
			http.Error(w, "[-] store failed: the disk is full\nnot ready", http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	var out strings.Builder
	cmd := Command(&system.System{Now: time.Now, Stdout: &out, Stderr: &out})
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	cmd.SetArgs([]string{"--timeout", "1m", "--url", server.URL})
	err := cmd.ExecuteContext(t.Context())
	text := strings.Join(strings.Fields(out.String()), " ")
	if err == nil || !strings.Contains(text, "ok ready") || !strings.Contains(text, "fail health [-] store") || strings.Contains(text, "not ready") {
		t.Errorf("doctor = %v, want a ready server that fails the health check: %s", err, text)
	}
}

func TestBackupIsNoDataDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, pebble.ManifestName), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := checkStoreExists(dir); got.Status != statusFail {
		t.Errorf("check = %+v, want a failure", got)
	}
}

package doctor

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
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

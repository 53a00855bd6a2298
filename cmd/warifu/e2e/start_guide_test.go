package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
)

// TestStartGuideInstallation follows "Set up an installation" in docs/start.md. Its blocks are
// marked bash because they start their own server, which TestSnippetsRun does not allow for.
func TestStartGuideInstallation(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs bash and curl")
	}
	t.Parallel()
	f := newFolder(t)
	addresses := strings.NewReplacer("127.0.0.1:8080", "127.0.0.1:"+subprocess.MustFreePort(t), "127.0.0.1:9090", "127.0.0.1:"+subprocess.MustFreePort(t))
	// The trap stops the server when a step fails.
	script := "set -euo pipefail; trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n"
	for _, b := range readBlocks(t, "docs/start.md") {
		switch b.kind() {
		case "yaml config":
			f.write("warifu.yaml", addresses.Replace(b.text))
		case "bash":
			script += addresses.Replace(b.text)
		}
		if strings.Contains(b.text, "warifu tenants create shop") {
			// The restore runbook lists claims with the key that this guide creates.
			script += "warifu claims list --tenant shop | grep order-1\n"
		}
		if strings.Contains(b.text, "warifu apply") {
			script += "warifu consumers get invoices --tenant billing\n"
		}
	}
	f.setenv("PATH="+f.dir+string(filepath.ListSeparator)+os.Getenv("PATH"), "WARIFU_DRAIN_DELAY=0s")
	got := f.finish(f.command("bash", "-c", script))
	if got.Code != 0 {
		t.Fatalf("code %d\n%s\n%s", got.Code, got.Stdout, got.Stderr)
	}
	for _, want := range []string{"reserved\n", "order-1", "tenant.create", "consumer.put", "key.create", "invoices"} {
		if !strings.Contains(got.Stdout, want) {
			t.Errorf("output lacks %q:\n%s", want, got.Stdout)
		}
	}
}

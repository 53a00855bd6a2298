package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/internal/subprocess"
)

// TestStartGuideInstallation follows "Set up an installation" in docs/start.md. Its blocks are
// marked bash because they start their own server, which TestSnippetsRun does not allow for.
func TestStartGuideInstallation(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs bash, curl and PostgreSQL")
	}
	t.Parallel()
	f := newFolder(t)
	listen := "127.0.0.1:" + subprocess.MustFreePort(t)
	addresses := strings.NewReplacer("127.0.0.1:8080", listen, "postgres://warifu@db.internal/warifu", "'"+clitest.Database(t)+"'")
	// The trap stops the server.
	script := "set -euo pipefail; trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT\n"
	for _, b := range readBlocks(t, "docs/start.md") {
		if b.kind() == "bash" {
			script += addresses.Replace(b.text)
		}
		if commands := strings.Count(b.text, "\n"); strings.Contains(b.text, "warifu init") && commands > 4 {
			t.Errorf("the first claim takes %d commands", commands)
		}
	}
	script += "warifu claims list --tenant shop | grep order-1\nwarifu consumers get invoices --tenant billing\n"
	f.setenv("WARIFU_LISTEN="+listen, "WARIFU_URL=http://"+listen, "WARIFU_METRICS_LISTEN=127.0.0.1:0")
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

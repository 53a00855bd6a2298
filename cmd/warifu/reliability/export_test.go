package reliability_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// This test is CPU-bound, so it does not run in parallel with the tests that generate load.
func TestExportIncludesTenantsAndConsumersBeyondOnePage(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: makes 1,002 registry changes")
	}
	h := newHost(t)
	cli := terminal{t: t, program: currentProgram, home: h.dir}
	var admin struct{ Key string }
	cli.runJSON(&admin, "keys", "bootstrap", "--data", h.dataDir())
	cli.env = []string{"WARIFU_URL=" + h.start().url, "WARIFU_API_KEY=" + admin.Key}
	apply := func(text string, flags ...string) string {
		t.Helper()
		file := filepath.Join(h.dir, "tenants.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return string(cli.run(append([]string{"apply", "-f", file, "--reason", "test", "--yes"}, flags...)...))
	}

	const (
		rows  = 501 // one more than a page
		batch = 25  // short commands stay within their timeout on a busy machine
	)
	for n := 0; n < rows; n += batch {
		var tenants, consumers strings.Builder
		for i := n; i < min(n+batch, rows); i++ {
			fmt.Fprintf(&consumers, "{name: c%d},", i)
			if i > 0 {
				fmt.Fprintf(&tenants, "{name: t%d},", i)
			}
		}
		apply("tenants: [" + tenants.String() + "{name: t0, consumers: [" + consumers.String() + "]}]")
	}
	text := string(cli.run("export"))
	if strings.Count(text, "- name: t") != rows || strings.Count(text, "- name: c") != rows {
		t.Errorf("the export has %d tenants and %d consumers, want %d of each", strings.Count(text, "- name: t"), strings.Count(text, "- name: c"), rows)
	}
	if diff := apply(text, "--prune", "--dry-run"); !strings.Contains(diff, "no change") {
		t.Errorf("the export differs from the installation: %s", diff)
	}
}

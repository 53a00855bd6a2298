package e2e

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

var update = flag.Bool("update", false, "write docs/reference anew")

// holdPages compares pages with what is in the repository, and writes them where that
// was asked for.
func holdPages(t *testing.T, pages map[string]string) {
	t.Helper()
	for name, want := range pages {
		file := filepath.Join(root, reference, name)
		if *update {
			if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		got, err := os.ReadFile(file)
		if err != nil || string(got) != want {
			t.Errorf("%s%s is not what the program says (%v): run 'make docs'", reference, name, err)
		}
	}
}

const madeOf = "<!-- Made of the program: `make docs`. -->\n\n"

// TestReferenceOfMetrics: what a server with either store shows after a claim.
func TestReferenceOfMetrics(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	rows := map[string]string{}
	for _, args := range [][]string{{"--backup-dir", newFolder(t).path("backups")}, {"--store", newFolder(t).migratedDatabase()}} {
		f := newFolder(t)
		p := f.dev(append(args, "--docs=false")...) // they may be what is being written
		p.call("Claim", claimOf("c", "e", 1))
		_, scraped := p.page(p.url + "/metrics")
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(strings.NewReader(scraped))
		if err != nil {
			t.Fatal(err)
		}
		for name, family := range families {
			if !strings.HasPrefix(name, "warifu_") {
				continue
			}
			labels := map[string]bool{}
			for _, m := range family.GetMetric() {
				for _, l := range m.GetLabel() {
					labels["`"+l.GetName()+"`"] = true
				}
			}
			names := slices.Sorted(func(yield func(string) bool) {
				for name := range labels {
					if !yield(name) {
						return
					}
				}
			})
			rows[name] = fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, strings.ToLower(family.GetType().String()), strings.Join(names, ", "), tableText(family.GetHelp()))
		}
	}
	if len(rows) < 50 {
		t.Fatalf("%d metrics", len(rows))
	}
	lines := []string{}
	for _, row := range rows {
		lines = append(lines, row)
	}
	slices.Sort(lines)
	holdPages(t, map[string]string{"metrics.md": "# Metrics\n\n" + madeOf + "What `/metrics` shows, with the embedded store and a folder for backups, or on a database. Those of Go and of the\n" +
		"process (`go_…`, `process_…`) come in addition.\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n" + strings.Join(lines, "")})
}

// tableText is text for a cell of a table.
func tableText(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ", "<", `\<`, "*", `\*`, "[", `\[`, "_", `\_`).Replace(text)
}

package sqlstore

import (
	"regexp"
	"strings"
	"testing"
)

// Each CockroachDB release maps to the IDs of the technical advisories that affect it.
func TestAdvisoriesDependOnThePatchLevel(t *testing.T) {
	t.Parallel()
	ids := regexp.MustCompile(`A-\d+`)
	for release, want := range map[string]string{
		"v25.2.0": "A-151050 A-162085", "v25.2.3": "A-151050 A-162085", "v25.2.4": "A-162085", "v25.2.12": "A-162085", "v25.2.13": "",
		"v25.3.0-rc.1": "A-151050 A-162085", "v25.3.0": "A-162085", "v25.3.99": "A-162085",
		"v25.4.0-beta.1": "A-162085", "v25.4.4": "A-162085", "v25.4.5": "", "v25.4.10": "",
		"v26.1.0-alpha.2": "A-162085", "v26.1.0": "", "v26.2.0-beta.1": "", "v26.2.7": "", "unknown": "",
	} {
		got := advisoriesFor("CockroachDB CCL " + release + " (x86_64-pc-linux-gnu, built 2026/02/11 10:00:00, go1.23.12)")
		if strings.Join(ids.FindAllString(got, -1), " ") != want {
			t.Errorf("%s: got %q, want %q", release, got, want)
		}
	}
}

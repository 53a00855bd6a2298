package ciscripts

import (
	"regexp"
	"strings"
	"testing"
)

var (
	skipCall = regexp.MustCompile(`\b(?:t|tb|b)\.Skip(?:f|Now)?\(.*`)
	skipTier = regexp.MustCompile(`^\w+\.Skipf?\("(integration tier|deploy tier|soak tier|manual): `)
)

// tierProblems lists the ways in which a Go file could keep a test out of every tier.
func tierProblems(source string) []string {
	var problems []string
	for _, call := range skipCall.FindAllString(source, -1) {
		// A skip in a rapid property discards one generated case, not the test.
		if !skipTier.MatchString(call) && !strings.HasSuffix(call, "// rapid") {
			problems = append(problems, "the skip does not name the tier that runs the test: "+call)
		}
	}
	// make go-process runs the tests of storage/sqlstore that the race tier does not build.
	withoutRace := strings.HasPrefix(source, "//go:build !race") && !strings.Contains(source, "\npackage sqlstore")
	if withoutRace && (strings.Contains(source, "testing.Short()") || strings.Contains(source, "testdb.")) {
		problems = append(problems, "the file is excluded from both the short tier and the race tier")
	}
	return problems
}

// A tier is a set of tests that one make target runs. A test that skips must name the tier that runs it.
func TestEveryTestHasATier(t *testing.T) {
	t.Parallel()
	for _, name := range goFiles(t) {
		if name == "internal/ciscripts/skips_test.go" {
			continue
		}
		for _, problem := range tierProblems(readFile(t, name)) {
			t.Errorf("%s: %s", name, problem)
		}
	}
}

func TestTierProblemsFlagsUnnamedSkipsAndUnreachableFiles(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]int{
		`t.Skip("integration tier: needs Redis")`:     0,
		`t.Skip("no server")`:                         1,
		`t.Skipf("%v", err)`:                          1,
		`t.SkipNow()`:                                 1,
		"//go:build !race\nif testing.Short() {}":     1,
		"//go:build !race\nurl := testdb.Schema(t)":   1,
		"package sqlstore\nurl := testdb.Schema(t)":   0,
		"//go:build !race\npackage sqlstore\ntestdb.": 0,
		`t.Skip("no run is in progress") // rapid`:    0,
	} {
		if got := tierProblems(source); len(got) != want {
			t.Errorf("%q: got %q, want %d problems", source, got, want)
		}
	}
}

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The benchmark's scripts run each CLI command against a large store. This test fails for a new
// command until it is in a script, or listed here because it reads no records.
func TestEveryCommandIsMeasured(t *testing.T) {
	t.Parallel()
	unmeasured := []string{
		"claims hash", "completion", "config", "context", "exit-codes", "inbox", "init", "keys new", "outbox",
		"plan capacity", "plan size", "plan window", "version",
		"conformance",                       // needs a scratch store
		"dev", "loadtest", "proxy", "serve", // have other benchmarks
	}
	script := slices.Concat(emptySearches, onlineCommands, longOnlineCommands, restoreCommands, offlineCommands, longOfflineCommands)
	pages, err := filepath.Glob("../../docs/reference/cli/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("no reference pages: %v", err)
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, heading := range regexp.MustCompile(`(?m)^#+ warifu (.+)$`).FindAllStringSubmatch(string(text), -1) {
			name := heading[1] + " "
			if !slices.ContainsFunc(script, func(c operatorCommand) bool { return strings.HasPrefix(c.line+" ", name) }) &&
				!slices.ContainsFunc(unmeasured, func(prefix string) bool { return strings.HasPrefix(name, prefix+" ") }) {
				t.Errorf("no script runs warifu %s", name)
			}
		}
	}
}

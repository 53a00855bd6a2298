//go:build !race

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// quotedSources lists the documents whose Go blocks marked "adapter" or "recipe" use libraries
// outside this module. Each block must be a quote from a test file that runs it.
var quotedSources = map[string]struct {
	file      string
	minBlocks int
}{
	"docs/build/lambda.md":       {"sdk/go/brokers/conformance/lambda/handler_test.go", 1},
	"docs/build/inbox.md":        {"sdk/go/sqltx/conformance/recipes_test.go", 1},
	"docs/reference/webhooks.md": {"sdk/go/idemhttp/conformance/senders_test.go", 1},
	"docs/reference/orms.md":     {"sdk/go/sqltx/conformance/recipes_test.go", 1},
}

func TestDocsQuoteTestedCode(t *testing.T) {
	t.Parallel()
	squeeze := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	found := map[string]int{}
	for _, document := range documents(t) {
		for _, b := range readBlocks(t, document) {
			if b.kind() != "go adapter" && b.kind() != "go recipe" {
				continue
			}
			found[document]++
			source, err := os.ReadFile(filepath.Join(repoRoot, quotedSources[document].file))
			if err != nil {
				t.Fatalf("%s: quotedSources names no readable file: %v", b.location(), err)
			}
			if !strings.Contains(squeeze(string(source)), squeeze(b.text)) {
				t.Errorf("%s: %s does not contain this block:\n%s", b.location(), quotedSources[document].file, b.text)
			}
		}
	}
	for document, want := range quotedSources {
		if found[document] < want.minBlocks {
			t.Errorf("%s has %d quoted blocks, want at least %d", document, found[document], want.minBlocks)
		}
	}
}

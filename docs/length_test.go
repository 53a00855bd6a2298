package docs_test

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/warifu/warifu/docs"
)

// Options and corner cases belong in the reference or in doc comments.
const (
	guideWordsMax  = 1_200
	manualWordsMax = 25_000
)

func TestGuidesStayShort(t *testing.T) {
	t.Parallel()
	total := 0
	for _, pattern := range []string{"*.md", "start/*.md", "build/*.md", "operate/*.md"} {
		guides, err := fs.Glob(docs.Files, pattern)
		if err != nil || len(guides) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, guide := range guides {
			text, err := fs.ReadFile(docs.Files, guide)
			if err != nil {
				t.Fatal(err)
			}
			words := len(strings.Fields(string(text)))
			if words > guideWordsMax {
				t.Errorf("%s has %d words, want at most %d", guide, words, guideWordsMax)
			}
			total += words
		}
	}
	if total > manualWordsMax {
		t.Errorf("the guides have %d words, want at most %d", total, manualWordsMax)
	}
}

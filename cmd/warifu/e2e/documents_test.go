package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// documents returns the manual's pages and the READMEs, without generated pages. It is not a variable,
// because this binary also runs as the program, in other directories.
func documents(t *testing.T) (all []string) {
	t.Helper()
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md", "sdk/*/README.md", "deploy/README.md", "deploy/*/README.md", "deploy/helm/*/README.md"} {
		pages, err := filepath.Glob(filepath.Join(repoRoot, pattern))
		if err != nil || len(pages) == 0 {
			t.Fatalf("no file matches %s (error %v)", pattern, err)
		}
		for _, page := range pages {
			file, err := filepath.Rel(repoRoot, page)
			if err != nil {
				t.Fatal(err)
			}
			text, err := os.ReadFile(page)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(string(text), generatedNotice) {
				all = append(all, filepath.ToSlash(file))
			}
		}
	}
	return all
}

// codeBlock is a fenced block of a document.
type codeBlock struct {
	file, language, text string
	line                 int    // of its first line
	directive            string // the text of an HTML comment on the preceding line
}

func readBlocks(t *testing.T, file string) (all []codeBlock) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repoRoot, file))
	if err != nil {
		t.Fatal(err)
	}
	var open *codeBlock
	before, indent := "", ""
	for n, line := range strings.SplitAfter(string(text), "\n") {
		if open == nil { // blocks in list items are indented
			indent = line[:len(line)-len(strings.TrimLeft(line, " "))]
		}
		line = strings.TrimPrefix(line, indent)
		language, fence := strings.CutPrefix(line, "```")
		switch {
		case fence && open == nil:
			open = &codeBlock{file: file, language: strings.TrimSpace(language), line: n + 2, directive: before}
		case fence:
			all = append(all, *open)
			open = nil
		case open != nil:
			open.text += line
		}
		before = ""
		if m := htmlCommentLine.FindStringSubmatch(line); m != nil {
			before = m[1]
		}
	}
	if open != nil {
		t.Errorf("%s:%d: the block has no closing fence", file, open.line)
	}
	return all
}

var htmlCommentLine = regexp.MustCompile(`^<!-- *(.*?) *-->\s*$`)

// referenceDir is the directory of the generated pages.
const referenceDir = "docs/reference/"

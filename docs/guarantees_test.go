package docs_test

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/warifu/warifu/docs"
)

const invariants = 13

// testLink matches a link such as [`TestExplore`](../../storage/claim/explorer_test.go).
var testLink = regexp.MustCompile("\\[`(Test\\w+)`\\]\\(([^)]+_test\\.go)\\)")

// guarantees.md has a table row for each invariant, I1 to I13.
func TestEveryInvariantLinksToTestsThatExist(t *testing.T) {
	t.Parallel()
	page, err := fs.ReadFile(docs.Files, "reference/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	for n := 1; n <= invariants; n++ {
		_, rest, found := strings.Cut(string(page), fmt.Sprintf("\n| I%d |", n))
		if !found {
			t.Errorf("I%d is not defined", n)
			continue
		}
		row, _, _ := strings.Cut(rest, "\n")
		links := testLink.FindAllStringSubmatch(row, -1)
		if len(links) == 0 || len(links) != strings.Count(row, "`Test") {
			t.Errorf("I%d must name at least one test, and link each to its file", n)
		}
		for _, link := range links {
			name, file := link[1], link[2]
			source, err := os.ReadFile(path.Join("reference", file))
			if err != nil {
				t.Errorf("I%d: %v", n, err)
			} else if !strings.Contains(string(source), "\nfunc "+name+"(") {
				t.Errorf("I%d: %s does not define %s", n, file, name)
			}
		}
	}
}

package dialect

import (
	"os"
	"regexp"
	"testing"

	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree"
)

// On CockroachDB, a scan must run at high priority so that it does not wait for locked rows. Its BEGIN
// statements are in Go source and not in SQL files, so this test extracts and parses them.
func TestScansBeginAtHighPriority(t *testing.T) {
	t.Parallel()
	code, err := os.ReadFile("../scan_priority.go")
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(`"(BEGIN[^"]*)"`).FindAllStringSubmatch(string(code), -1)
	if len(found) == 0 {
		t.Fatal("no BEGIN statement: they moved, or nothing is checked")
	}
	for _, m := range found {
		parsed, err := parse(m[1])
		if err != nil {
			t.Fatalf("%s: %v", m[1], err)
		}
		if begin, ok := parsed[0].AST.(*tree.BeginTransaction); !ok || begin.Modes.UserPriority != tree.High {
			t.Errorf("%s does not begin a transaction at high priority", m[1])
		}
	}
}

// Package releasebreaks compares the breaks that a compatibility check has found with those that
// deploy/release/breaks accepts. The TypeScript and Python checks read the same file.
package releasebreaks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// File is the list's path in the repository.
const File = "deploy/release/breaks"

// kinds names the checks. No check would report a stale entry of another kind.
var kinds = []string{"command", "go", "python", "route", "rpc", "setting", "terraform", "typescript"}

// Errors of [Check].
var (
	ErrUnlisted = errors.New("this breaks programs written for the release; undo it, or add its line to " + File)
	ErrStale    = errors.New("this matches no break; remove it from " + File)
	ErrKind     = errors.New("an entry of " + File + " must start with one of " + strings.Join(kinds, ", ") + ", and a colon")
)

// Check returns an error unless the list in the repository at root has exactly the found breaks as
// its entries of this kind.
func Check(root, kind string, found []string) error {
	text, err := os.ReadFile(filepath.Join(root, File))
	if err != nil {
		return err
	}
	var listed, invalid []string
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		switch lineKind, _, ok := strings.Cut(line, ": "); {
		case line == "" || strings.HasPrefix(line, "#"):
		case !ok || !slices.Contains(kinds, lineKind):
			invalid = append(invalid, line)
		case lineKind == kind:
			listed = append(listed, line)
		}
	}
	var lines []string
	for _, what := range found {
		lines = append(lines, kind+": "+strings.Join(strings.Fields(what), " "))
	}
	return errors.Join(report(ErrKind, invalid), report(ErrUnlisted, without(lines, listed)), report(ErrStale, without(listed, lines)))
}

func without(lines, others []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
}

func report(err error, lines []string) error {
	if len(lines) == 0 {
		return nil
	}
	slices.Sort(lines)
	return fmt.Errorf("%w:\n%s", err, strings.Join(slices.Compact(lines), "\n"))
}

package releasebreaks_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/warifu/warifu/internal/releasebreaks"
)

func TestOnlyExactlyTheListedBreaksPass(t *testing.T) {
	t.Parallel()
	unlisted, stale, kind := releasebreaks.ErrUnlisted, releasebreaks.ErrStale, releasebreaks.ErrKind
	for name, c := range map[string]struct {
		list  string
		found []string
		want  []error
	}{
		"no break":             {"# a comment\n\n", nil, nil},
		"listed":               {"go: A: removed\nrpc: B\n", []string{"A:\n  removed"}, nil},
		"unlisted":             {"", []string{"A"}, []error{unlisted}},
		"one of two is listed": {"go: A", []string{"A", "B"}, []error{unlisted}},
		"listed in a comment":  {"# go: A", []string{"A"}, []error{unlisted}},
		"listed as a route":    {"route: A", []string{"A"}, []error{unlisted}},
		"a prefix is listed":   {"go: A", []string{"AB"}, []error{unlisted, stale}},
		"stale":                {"go: A", nil, []error{stale}},
		"unknown kind":         {"golang: A", nil, []error{kind}},
		"no text":              {"rpc", nil, []error{kind}},
	} {
		root := t.TempDir()
		file := filepath.Join(root, releasebreaks.File)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(c.list), 0o600)); err != nil {
			t.Fatal(err)
		}
		err := releasebreaks.Check(root, "go", c.found)
		for _, known := range []error{unlisted, stale, kind} {
			if errors.Is(err, known) != slices.Contains(c.want, known) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
		}
	}
}

func TestMissingListFails(t *testing.T) {
	t.Parallel()
	if err := releasebreaks.Check(t.TempDir(), "go", nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want %v", err, os.ErrNotExist)
	}
}

package testbinary

import (
	"path/filepath"
	"slices"
	"testing"
)

// Tests that run the warifu binary open its source files, so that go test reruns them after a change.
func TestSourcesIncludeEveryKindOfInputToTheBinary(t *testing.T) {
	t.Parallel()
	root, err := moduleDir()
	if err != nil {
		t.Fatal(err)
	}
	paths, err := sources()
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"go.mod", "sdk/go/go.mod", "sdk/go/claim.go", "cmd/warifu/main.go", "server/server.go", "storage/claim", "server/console/dist/index.html",
	} {
		if !slices.Contains(paths, filepath.Join(root, want)) {
			t.Errorf("a change to %s would not invalidate cached test results", want)
		}
	}
}

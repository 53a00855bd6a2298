package main

import (
	"io/fs"
	"os"
	"testing"
	"testing/fstest"
)

var repository = os.DirFS("../../..")

// filesToRewrite returns the new text of each file that setting the version would change.
// An empty version means that of the file VERSION.
func filesToRewrite(t *testing.T, root fs.FS, version string) map[string]string {
	t.Helper()
	files, err := outdated(root, version)
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestEveryCopyOfTheVersionMatchesTheVersionFile(t *testing.T) {
	t.Parallel()
	for name := range filesToRewrite(t, repository, "") {
		t.Errorf("%s differs from VERSION: run 'make set-version'", name)
	}
}

func TestReleaseAfterAPrereleaseEqualsADirectRelease(t *testing.T) {
	t.Parallel()
	prerelease := fstest.MapFS{}
	for name, text := range filesToRewrite(t, repository, "1.99.0-rc.1") {
		prerelease[name] = &fstest.MapFile{Data: []byte(text)}
	}
	got := filesToRewrite(t, prerelease, "1.99.0")
	for name, want := range filesToRewrite(t, repository, "1.99.0") {
		if got[name] != want {
			t.Errorf("%s differs after a prerelease:\n%s", name, got[name])
		}
	}
}

func TestRejectsInvalidVersions(t *testing.T) {
	t.Parallel()
	// 2.0.0 is rejected because a new major version needs another Go module path.
	for _, version := range []string{"v1.2.3", "2.0.0", "1.2", "1.02.3", "1.2.3+build", "1.2.3-", "1.2.3-rc-1", "1.2.3-rc.01"} {
		if _, err := outdated(repository, version); err == nil {
			t.Errorf("version %q was accepted, want an error", version)
		}
	}
}

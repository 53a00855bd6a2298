package reliability_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// upgradeTests enables the tests that build earlier commits. So does the soak tier.
const upgradeTests = "WARIFU_UPGRADE"

const repositoryRoot = "../../.."

// version is an earlier commit: its source tree and its binary.
type version struct{ dir, program string }

var (
	buildReleased = sync.OnceValues(func() (*version, error) { return buildVersion(repositoryRoot + "/deploy/release/released") })
	buildPrevious = sync.OnceValues(func() (*version, error) { return buildVersion("testdata/previous") })
)

// buildVersion builds the commit that a file names on its last line.
func buildVersion(file string) (*version, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	var stderr bytes.Buffer
	cmd := exec.Command(repositoryRoot+"/deploy/release/checkout.sh", lines[len(lines)-1])
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("build the commit in %s: %w\n%s", file, err, &stderr)
	}
	dir := strings.TrimSpace(string(out))
	return &version{dir, filepath.Join(dir, "bin", "warifu")}, nil
}

func mustBuild(t *testing.T, build func() (*version, error)) *version {
	t.Helper()
	if os.Getenv(upgradeTests) == "" && os.Getenv(soak) == "" {
		t.Skip("deploy tier: builds earlier commits; run `make upgrade-check`")
	}
	v, err := build()
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// earlierVersions returns the released commit and one with an older schema.
func earlierVersions(t *testing.T) map[string]*version {
	t.Helper()
	released, previous := mustBuild(t, buildReleased), mustBuild(t, buildPrevious)
	if !previous.needsMigration(t) {
		t.Fatal("testdata/previous must name a commit with an older schema")
	}
	return map[string]*version{"released": released, "previous": previous}
}

// needsMigration reports whether the working tree has SQL migrations that v lacks.
func (v *version) needsMigration(t *testing.T) bool {
	t.Helper()
	count := func(root string) int {
		files, err := os.ReadDir(filepath.Join(root, "storage/sqlstore/migrations"))
		if err != nil {
			t.Fatal(err)
		}
		return len(files)
	}
	return count(v.dir) < count(repositoryRoot)
}

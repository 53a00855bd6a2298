//go:build !race

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// A change to a format must update docs/reference/compatibility.md with how the previous release
// handles it.
func TestUpgradesPageListsTheCurrentFormatVersions(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join(repoRoot, "docs/reference/compatibility.md"))
	if err != nil {
		t.Fatal(err)
	}
	constant := func(file, name string) string {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(repoRoot, file))
		if err != nil {
			t.Fatal(err)
		}
		found := regexp.MustCompile(`(?m)^(?:const|\t)\s*` + name + `\s*= (?:pebble\.)?(\w+)`).FindSubmatch(text)
		if found == nil {
			t.Fatalf("%s has no %s", file, name)
		}
		return string(found[1])
	}
	steps, err := stores.SchemaSteps("postgres://127.0.0.1/warifu")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		fmt.Sprintf("Database schema (version %d)", steps[len(steps)-1].Version),
		fmt.Sprintf("`protocol_version` %d)", system.ProtocolVersion),
		fmt.Sprintf("Embedded store (format %s, records %s, registry %s, engine `%s`)", constant("storage/pebble/identity.go", "identityFormat"),
			constant("storage/pebble/codec.go", "recordFormat"), constant("storage/pebble/registry_encoding.go", "registryFormat"),
			constant("storage/pebble/open.go", "formatVersion")),
		fmt.Sprintf("Backups (manifest %s)", constant("storage/pebble/backup.go", "manifestFormat")),
		fmt.Sprintf("Server and SDK journals (format %s)", constant("sdk/go/shared/filelog/frame.go", "formatVersion")),
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("docs/reference/compatibility.md lacks %q", want)
		}
	}
}

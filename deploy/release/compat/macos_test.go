package compat

import (
	"testing"

	"golang.org/x/tools/go/packages"

	"github.com/warifu/warifu/internal/subprocess"
)

// The tests are included, because contributors run make test there.
// It checks from source, which is several times faster than compiling for a second platform.
func TestCodeAndTestsTypeCheckForMacOS(t *testing.T) {
	t.Parallel()
	loaded, err := packages.Load(&packages.Config{
		Context: t.Context(), Dir: current.dir, Env: subprocess.Environ("GOOS=darwin", "GOARCH=arm64"), Tests: true,
		Mode: packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedTypesSizes,
	}, module+"/...")
	if err != nil || len(loaded) == 0 {
		t.Fatalf("loaded %d packages (error %v), want at least one", len(loaded), err)
	}
	for p := range packages.Postorder(loaded) {
		for _, err := range p.Errors {
			t.Error(err)
		}
	}
}

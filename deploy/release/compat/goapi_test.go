package compat

import (
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// apiExceptions maps each accepted apidiff message to the reason why the change
// breaks no program.
var apiExceptions = map[string]string{}

// versionChange starts apidiff's message about the SDK's Version, which each release changes.
const versionChange = "Warifu/sdk/go.Version: value changed"

func TestGoAPIIsCompatibleWithTheRelease(t *testing.T) {
	t.Parallel()
	breaks := apiBreaks(t, released.dir, current.dir)
	for _, adapter := range released.adapters(t) {
		breaks = append(breaks, apiBreaks(t, filepath.Join(released.dir, adapter), filepath.Join(current.dir, adapter))...)
	}
	for _, message := range breaks {
		if apiExceptions[message] == "" {
			t.Errorf("incompatible change: %s", message)
		}
	}
	for message := range apiExceptions {
		if !slices.Contains(breaks, message) {
			t.Errorf("remove the exception that no longer applies: %s", message)
		}
	}
}

// apiBreaks lists the incompatible changes between two versions of a module.
func apiBreaks(t *testing.T, oldDir, newDir string) []string {
	t.Helper()
	var breaks []string
	for _, change := range apidiff.Changes(loadAPI(t, oldDir), loadAPI(t, newDir)).Changes {
		if !change.Compatible && !strings.HasPrefix(change.Message, versionChange) {
			breaks = append(breaks, change.Message)
		}
	}
	return breaks
}

// loadAPI merges all packages that another module can import.
func loadAPI(t *testing.T, dir string) *types.Package {
	t.Helper()
	var paths []string
	const importable = `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`
	for path := range strings.FieldsSeq(run(t, dir, nil, "go", "list", "-f", importable, "./...")) {
		if !isInternal(path) {
			paths = append(paths, path)
		}
	}
	loaded, err := packages.Load(&packages.Config{Context: t.Context(), Dir: dir, Mode: packages.NeedName | packages.NeedTypes}, paths...)
	if err != nil {
		t.Fatal(err)
	}
	if packages.PrintErrors(loaded) > 0 || len(paths) == 0 {
		t.Fatalf("cannot load the packages in %s", dir)
	}
	m := newMerger(run(t, dir, nil, "go", "list", "-m"))
	for _, p := range loaded {
		m.add(p.Types)
	}
	return m.merged
}

// This checks the comparison itself: a type that moves behind an alias is
// accepted, and its fields and methods are still compared.
func TestAPIComparisonAllowsMovedTypesAndFindsBreaks(t *testing.T) {
	t.Parallel()
	const (
		store = "package store\n"
		item  = "type Item struct{ Next *Item }\nfunc (Item) Size() int { return 0 }\n"
		box   = "type Box[T comparable] struct{ V T }\nfunc (b Box[T]) Get() T { return b.V }\n"
		open  = "func Open(Box[int]) *Item { return nil }\n"
		impl  = "package impl\n"
		alias = store + `import "` + module + `/internal/impl"` + "\ntype Item = impl.Item\n" + box + open
		user  = "package user\n" + `import "` + module + `/store"` + "\nvar Last store.Item\n"
	)
	write := func(t *testing.T, storeSource, implSource string) string {
		t.Helper()
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "go.mod"), "module "+module+"\ngo 1.27\n")
		writeFile(t, filepath.Join(dir, "store/store.go"), storeSource)
		writeFile(t, filepath.Join(dir, "internal/impl/impl.go"), implSource)
		writeFile(t, filepath.Join(dir, "user/user.go"), user)
		return dir
	}
	old := write(t, store+item+box+open, impl+"func Private() {}\n")
	// Each row has the new source of both packages, and the name that a break must mention ("" for no break).
	for _, tc := range []struct{ name, store, impl, broken string }{
		{"moved type", alias, impl + item, ""},
		{"moved type loses a field", alias, impl + strings.Replace(item, "Next", "next", 1), "Item.Next"},
		{"moved type changes a method", alias, impl + strings.Replace(item, "int", "uint", 1), "Item.Size"},
		{"removed function", store + item + box, impl, "Open"},
		{"changed type argument", store + item + box + strings.Replace(open, "int", "string", 1), impl, "Open"},
		{"removed generic method", store + item + strings.Replace(box, "Get", "get", 1) + open, impl, "Get"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			breaks := apiBreaks(t, old, write(t, tc.store, tc.impl))
			if got := strings.Join(breaks, "\n"); (got == "") != (tc.broken == "") || !strings.Contains(got, tc.broken) {
				t.Errorf("got breaks %q, want %q", breaks, tc.broken)
			}
		})
	}
}

func TestNewVersionIsNoAPIBreak(t *testing.T) {
	t.Parallel()
	write := func(value string) string {
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "go.mod"), "module "+module+"\ngo 1.27\n")
		writeFile(t, filepath.Join(dir, "sdk/go/sdk.go"), "package warifu\nconst Version, Other = "+value+", "+value)
		return dir
	}
	if breaks := apiBreaks(t, write(`"1.0.0"`), write(`"1.1.0"`)); len(breaks) != 1 || !strings.Contains(breaks[0], "Other") {
		t.Errorf("got breaks %q, want only the other constant", breaks)
	}
}

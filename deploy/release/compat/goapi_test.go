package compat

import (
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// versionChange starts apidiff's message about the SDK's Version, which each release changes.
const versionChange = "Warifu/sdk/go.Version: value changed"

func TestGoSDKIsCompatibleWithTheRelease(t *testing.T) {
	t.Parallel()
	breaks := apiBreaks(t, released.dir, current.dir)
	for _, adapter := range released.adapters(t) {
		breaks = append(breaks, apiBreaks(t, filepath.Join(released.dir, adapter), filepath.Join(current.dir, adapter))...)
	}
	requireListed(t, "go", breaks)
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

// loadAPI merges the SDK's packages that another module can import. The user documentation shows
// no other packages, and no deprecated ones.
func loadAPI(t *testing.T, dir string) *types.Package {
	t.Helper()
	var paths []string
	own := run(t, dir, nil, "go", "list", "-m") // as a prefix, it also selects the nested modules that this one requires
	const importable = `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}} {{.Dir}}{{end}}`
	for line := range strings.Lines(run(t, dir, nil, "go", "list", "-f", importable, own+"/...")) {
		path, source, _ := strings.Cut(strings.TrimSpace(line), " ")
		if strings.HasPrefix(path+"/", module+"/sdk/go/") && !isInternal(path) && !isDeprecated(t, source) {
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
	m := newMerger(own)
	for _, p := range loaded {
		m.add(p.Types)
	}
	return m.merged
}

func isDeprecated(t *testing.T, packageDir string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(packageDir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(file string) bool { return deprecatedPackage.MatchString(readFile(t, file)) })
}

var deprecatedPackage = regexp.MustCompile(`(?m)^// Deprecated: .*\n(?://.*\n)*package `)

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
		user  = "package user\n" + `import "` + module + `/sdk/go/store"` + "\nvar Last store.Item\n"
	)
	write := func(t *testing.T, storeSource, implSource string) string {
		t.Helper()
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "go.mod"), "module "+module+"\ngo 1.27\n")
		writeFile(t, filepath.Join(dir, "sdk/go/store/store.go"), storeSource)
		writeFile(t, filepath.Join(dir, "internal/impl/impl.go"), implSource)
		writeFile(t, filepath.Join(dir, "sdk/go/user/user.go"), user)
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

func TestOnlyTheDocumentedSDKCanBreak(t *testing.T) {
	t.Parallel()
	write := func(value string) string {
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "go.mod"), "module "+module+"\ngo 1.27\n")
		writeFile(t, filepath.Join(dir, "sdk/go/sdk.go"), "package warifu\nconst Version, Other = "+value+", "+value)
		writeFile(t, filepath.Join(dir, "sdk/go/old/old.go"), "// Deprecated: Do not use it.\npackage old\nconst C = "+value)
		for _, name := range []string{"server", "storage", "retention", "loadtest"} {
			writeFile(t, filepath.Join(dir, name, "c.go"), "package "+name+"\nconst C = "+value)
		}
		return dir
	}
	if breaks := apiBreaks(t, write(`"1.0.0"`), write(`"1.1.0"`)); len(breaks) != 1 || !strings.Contains(breaks[0], "Other") {
		t.Errorf("got breaks %q, want only the SDK's constant that is not its version", breaks)
	}
}

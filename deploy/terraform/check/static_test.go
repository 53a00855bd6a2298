package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/terraform-config-inspect/tfconfig"
)

// moduleDirs returns the directories of all modules and examples, relative to deploy/terraform.
func moduleDirs(t *testing.T) (found []string) {
	t.Helper()
	for _, kind := range []string{"modules", "examples"} {
		names, err := filepath.Glob(filepath.Join("..", kind, "*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			found = append(found, filepath.Join(kind, filepath.Base(name)))
		}
	}
	if len(found) < 7 {
		t.Fatalf("modules and examples = %q, want at least 7", found)
	}
	return found
}

func TestEveryModuleIsFormattedValidAndPassesItsTests(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t, findTools(t), currentSource)
	w.run(t, ".", nil, "fmt", "-check", "-recursive", "-diff")
	for _, dir := range moduleDirs(t) {
		t.Run(dir, func(t *testing.T) {
			t.Parallel()
			w.run(t, dir, nil, "get")
			w.run(t, dir, nil, "validate", "-no-color")
			if tests, err := filepath.Glob(filepath.Join(w.dir, dir, "tests", "*.tftest.hcl")); err != nil || len(tests) == 0 {
				t.Fatalf("the directory has no tests/*.tftest.hcl (error %v)", err)
			}
			if out := w.run(t, dir, nil, "test", "-no-color"); !strings.Contains(out, ", 0 failed") || strings.Contains(out, "Success! 0 passed") {
				t.Errorf("terraform test failed or ran no tests:\n%s", out)
			}
		})
	}
}

func TestVariablesAreDescribed(t *testing.T) {
	t.Parallel()
	for _, dir := range moduleDirs(t) {
		module, diagnostics := tfconfig.LoadModule(filepath.Join("..", dir))
		if diagnostics.HasErrors() {
			t.Fatal(diagnostics.Err())
		}
		for name, v := range module.Variables {
			if v.Description == "" || v.Type == "" {
				t.Errorf("%s: variable %s has no description or no type", dir, name)
			}
		}
		for name, o := range module.Outputs {
			if o.Description == "" {
				t.Errorf("%s: output %s has no description", dir, name)
			}
		}
	}
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	t.Parallel()
	files, err := generate("../modules")
	if err != nil || len(files) < 4 {
		t.Fatalf("generated %d files (error %v), want at least 4", len(files), err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(name); err != nil || string(got) != want {
			t.Errorf("%s is not current (%v): run `make terraform-docs`", name, err)
		}
	}
}

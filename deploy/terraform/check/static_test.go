package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/terraform-config-inspect/tfconfig"
)

// folders are those of all modules and examples, from deploy/terraform.
func folders(t *testing.T) (found []string) {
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
		t.Fatalf("the modules and examples are %q", found)
	}
	return found
}

// TestFoldersAreValid: each is formatted, is valid for the real providers, and passes
// the tests beside it, of which there are some.
func TestFoldersAreValid(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t, findTools(t), currentSource)
	w.run(t, ".", nil, "fmt", "-check", "-recursive", "-diff")
	for _, folder := range folders(t) {
		t.Run(folder, func(t *testing.T) {
			t.Parallel()
			w.run(t, folder, nil, "get")
			w.run(t, folder, nil, "validate", "-no-color")
			if tests, err := filepath.Glob(filepath.Join(w.dir, folder, "tests", "*.tftest.hcl")); err != nil || len(tests) == 0 {
				t.Fatalf("it has no tests: %v", err)
			}
			if out := w.run(t, folder, nil, "test", "-no-color"); !strings.Contains(out, ", 0 failed") || strings.Contains(out, "Success! 0 passed") {
				t.Errorf("terraform test said:\n%s", out)
			}
		})
	}
}

// TestVariablesAreDescribed: each variable and output says what it means.
func TestVariablesAreDescribed(t *testing.T) {
	t.Parallel()
	for _, folder := range folders(t) {
		module, faults := tfconfig.LoadModule(filepath.Join("..", folder))
		if faults.HasErrors() {
			t.Fatal(faults.Err())
		}
		for name, v := range module.Variables {
			if v.Description == "" || v.Type == "" {
				t.Errorf("%s: variable %s has no description or no type", folder, name)
			}
		}
		for name, o := range module.Outputs {
			if o.Description == "" {
				t.Errorf("%s: output %s has no description", folder, name)
			}
		}
	}
}

func TestGeneratedFilesAreCurrent(t *testing.T) {
	t.Parallel()
	files, err := generate("../modules")
	if err != nil || len(files) < 4 {
		t.Fatalf("generated %d files: %v", len(files), err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(name); err != nil || string(got) != want {
			t.Errorf("%s is not current (%v): run `make terraform-docs`", name, err)
		}
	}
}

// Package testbinary builds the warifu program for tests that start it as a
// separate process.
package testbinary

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	module      = "github.com/warifu/warifu"
	mainPackage = module + "/cmd/warifu"
)

// goTimeout allows for an empty build cache.
const goTimeout = 15 * time.Minute

// Path calls [Track] and [Build], and fails the test on an error.
func Path(t testing.TB) string {
	t.Helper()
	Track(t)
	path, err := Build()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Build returns the path of a binary built from the working tree. The Makefile
// builds to the same path with the same flags, so the program is linked once.
func Build() (string, error) { return build() }

var build = sync.OnceValues(func() (string, error) {
	root, err := moduleDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(root, ".tools", "bin", "warifu")
	_, err = goCommand("build", "-C", root, "-buildvcs=false", "-o", path, mainPackage)
	return path, err
})

// moduleDir finds the root module. Commands run there, because a nested module selects other
// versions of the dependencies and would compile them again.
var moduleDir = sync.OnceValues(func() (string, error) { return goCommand("list", "-m", "-f", "{{.Dir}}", module) })

// Track makes the test's cached result depend on the program's sources. Go's test cache records the
// files that a running test touches, but not those that a child process such as the compiler reads.
// Calling Track from TestMain has no effect.
func Track(t testing.TB) {
	t.Helper()
	if err := track(); err != nil {
		t.Fatal(err)
	}
}

var track = sync.OnceValue(func() error {
	paths, err := sources()
	for _, path := range paths {
		_, statErr := os.Stat(path)
		err = errors.Join(err, statErr)
	}
	return err
})

// sources lists the program's directories and files in this repository, and their go.mod files.
// A directory's modification time reveals an added file.
func sources() ([]string, error) {
	const format = `{{if and .Module (or .Module.Main .Module.Replace)}}{{$dir := .Dir}}
{{.Module.GoMod}}
{{$dir}}
{{range .GoFiles}}{{$dir}}/{{.}}
{{end}}{{range .EmbedFiles}}{{$dir}}/{{.}}
{{end}}{{end}}`
	root, err := moduleDir()
	if err != nil {
		return nil, err
	}
	out, err := goCommand("list", "-C", root, "-buildvcs=false", "-deps", "-f", format, mainPackage)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' }), err
}

func goCommand(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), goTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args[0], err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

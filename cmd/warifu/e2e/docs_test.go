package main

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
)

// guides are documents whose blocks of Go take more as given than the world.
var guides = map[string]string{
	"docs/migrating.md": "var msg jetstream.Msg",
	"sdk/go/README.md": `var msg message
		type message struct{ Body []byte }
		func (message) Ack() {}
		func (message) Nack(time.Duration) {}
		func (message) DeadLetter(error) {}`,
}

// documents are all that people read: README.md, those of docs, and the SDKs'. What is
// made of the program (docs/reference) has no snippets. It is no variable: this binary
// also runs as the program, elsewhere.
func documents(t *testing.T) map[string]string {
	t.Helper()
	all := maps.Clone(guides)
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md", "sdk/*/README.md", "deploy/README.md", "deploy/*/README.md"} {
		pages, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil || len(pages) == 0 {
			t.Fatalf("there is no %s: %v", pattern, err)
		}
		for _, page := range pages {
			file, err := filepath.Rel(root, page)
			if err != nil {
				t.Fatal(err)
			}
			if file = filepath.ToSlash(file); !strings.HasPrefix(file, reference) {
				all[file] = guides[file]
			}
		}
	}
	return all
}

// imported is what blocks of Go may name.
var imported = []string{
	"context", "crypto/hmac", "crypto/sha256", "database/sql", "encoding/base64", "errors", "fmt", "log", "net/http", "strings", "testing", "time",
	"github.com/jackc/pgx/v5", "github.com/jackc/pgx/v5/pgxpool", "github.com/nats-io/nats.go/jetstream", "github.com/redis/go-redis/v9",
	module + "/sdk/go", module + "/sdk/go/digest", module + "/sdk/go/idemhttp", module + "/sdk/go/inbox", module + "/sdk/go/outbox",
	module + "/sdk/go/sqltx", module + "/sdk/go/warifutest",
}

// world is what a reader has already.
const world = `
	var (
		ctx     context.Context
		client  *warifu.Client
		handler warifu.Handler
		event   warifu.Event
		order   warifu.Event
		id      string
		rdb     *redis.Client
		pool    *pgxpool.Pool
		t       *testing.T
		take    func(ctx context.Context, fence int64) (Receipt, error)
		pay     func(ctx context.Context, order any, key string) (Receipt, error)
		charge  func(ctx context.Context, order any) error
		alert   func(event, finding string)
	)
	type Receipt struct{}
	type SoldOutError struct{ error }
`

// block is a fenced block of a document.
type block struct {
	file, language, text string
	line                 int    // of its first line
	mark                 string // what a comment on the line before it says
}

func readBlocks(t *testing.T, file string) (all []block) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, file))
	if err != nil {
		t.Fatal(err)
	}
	var open *block
	before := ""
	for n, line := range strings.SplitAfter(string(text), "\n") {
		language, fence := strings.CutPrefix(line, "```")
		switch {
		case fence && open == nil:
			open = &block{file: file, language: strings.TrimSpace(language), line: n + 2, mark: before}
		case fence:
			all = append(all, *open)
			open = nil
		case open != nil:
			open.text += line
		}
		before = ""
		if m := comment.FindStringSubmatch(line); m != nil {
			before = m[1]
		}
	}
	if open != nil {
		t.Errorf("%s:%d: the block does not end", file, open.line)
	}
	return all
}

// comment is a line that is one.
var comment = regexp.MustCompile(`^<!-- *(.*?) *-->\s*$`)

// TestDocumentsCompile has the compiler's checks of every block of Go, but for what
// it leaves unused.
func TestDocumentsCompile(t *testing.T) {
	t.Parallel()
	fset := token.NewFileSet()
	imports := importerOf(t, fset)
	checked := 0
	for file, given := range documents(t) {
		for _, b := range readBlocks(t, file) {
			if b.language == "go" && b.reason() == "" {
				checked++
				b.check(t, fset, imports, given)
			}
		}
	}
	if checked < 10 {
		t.Errorf("%d blocks of Go were found", checked)
	}
}

// check type-checks a block: a program, declarations or statements.
func (b *block) check(t *testing.T, fset *token.FileSet, imports types.Importer, given string) {
	t.Helper()
	header := "package docs\nimport (\n"
	for _, path := range imported {
		header += fmt.Sprintf("%q\n", path)
	}
	header += ")\n"
	at := fmt.Sprintf("//line %s:%d\n", b.file, b.line)
	source := header + "func _() error {\n" + at + b.text + "\nreturn nil\n}\n"
	switch first, _, _ := strings.Cut(b.text, " "); first {
	case "package":
		source = at + b.text
	case "func", "type":
		source = header + at + b.text
	}
	sources := []string{source}
	if !strings.HasPrefix(b.text, "package") {
		sources = append(sources, header+world+given)
	}
	var files []*ast.File
	for _, text := range sources {
		f, err := parser.ParseFile(fset, "", text, parser.SkipObjectResolution)
		if err != nil {
			t.Errorf("%s:%d: %v", b.file, b.line, err)
			return
		}
		files = append(files, f)
	}
	config := types.Config{Importer: imports, Error: func(err error) {
		if e, ok := errors.AsType[types.Error](err); !ok || !e.Soft { // soft: something is not used
			t.Error(err)
		}
	}}
	_, _ = config.Check("docs", fset, files, nil) // Error has it all
}

// importerOf reads what the compiler has exported of what blocks import.
func importerOf(t *testing.T, fset *token.FileSet) types.Importer {
	t.Helper()
	exports, err := exported()
	if err != nil {
		t.Fatal(err)
	}
	return importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
		if exports[path] == "" {
			return nil, fmt.Errorf("%s is not among what documents import", path)
		}
		return os.Open(exports[path])
	})
}

// exported lists the compiler's files. It asks for what the build of this test has
// left: with the race detector, if that is on.
var exported = sync.OnceValues(func() (map[string]string, error) {
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}", "-buildvcs=false"}
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		args = append(args, "-race")
	}
	ctx, cancel := context.WithTimeout(context.Background(), buildPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", append(args, imported...)...)
	cmd.Dir = root
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "=")
		files[path] = file
	}
	return files, nil
})

//go:build !race

package e2e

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
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// imported is what blocks of Go may name.
var imported = []string{
	"context", "database/sql", "errors", "fmt", "log", "net/http", "strings", "testing", "time",
	"github.com/jackc/pgx/v5", "github.com/jackc/pgx/v5/pgxpool",
	module + "/sdk/go", module + "/sdk/go/consumer", module + "/sdk/go/digest", module + "/sdk/go/idemhttp", module + "/sdk/go/inbox", module + "/sdk/go/outbox",
	module + "/sdk/go/idemhttp/idemconnect", module + "/sdk/go/idemhttp/idemrpc",
	module + "/sdk/go/idemhttp/idemjwt", module + "/sdk/go/sqltx", module + "/sdk/go/warifutest",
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
		rdb     interface{ SetNX(context.Context, string, any, time.Duration) interface{ Result() (bool, error) } }
		pool    *pgxpool.Pool
		t       *testing.T
		take    func(ctx context.Context, fence int64) (Receipt, error)
		pay     func(ctx context.Context, order any, key string) (Receipt, error)
		charge  func(ctx context.Context, order any) error
		search  func(ctx context.Context, order string) ([]byte, bool, error)
		alert   func(event, finding string)
	)
	type Receipt struct{}
	type SoldOutError struct{ error }
`

// TestDocumentsCompile has the compiler's checks of every block of Go, but for what
// it leaves unused.
func TestDocumentsCompile(t *testing.T) {
	t.Parallel()
	fset := token.NewFileSet()
	imports := importerOf(t, fset)
	checked := 0
	for _, file := range documents(t) {
		for _, b := range readBlocks(t, file) {
			if b.kind() == "go" {
				checked++
				b.check(t, fset, imports)
			}
		}
	}
	if checked < 10 {
		t.Errorf("%d blocks of Go were found", checked)
	}
}

// check type-checks a block: a program, declarations or statements.
func (b *block) check(t *testing.T, fset *token.FileSet, imports types.Importer) {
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
		sources = append(sources, header+world)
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

// exported maps import paths to the compiler's export data.
var exported = sync.OnceValues(func() (map[string]string, error) {
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}", "-buildvcs=false"}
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

// TestSnippets: no block is left out in silence. It lists those that are not run.
func TestSnippets(t *testing.T) {
	t.Parallel()
	ran, not := 0, 0
	for _, file := range documents(t) {
		for _, b := range readBlocks(t, file) {
			check, known := checks[b.kind()]
			switch {
			case b.language == "text":
			case b.reason() != "":
				not++
				t.Logf("not run: %s: %s", b.at(), b.reason())
			case b.mark == "" && (elsewhere[b.language] != "" || elsewhere[b.file+" "+b.language] != ""):
				ran++
			case !known:
				t.Errorf("%s: a block of %q is run by no test: say what it is, or why it is not run", b.at(), b.kind())
			case check != nil:
				ran++
				if err := check(t, &b); err != nil {
					t.Errorf("%s: %v", b.at(), err)
				}
			default:
				ran++
			}
		}
	}
	t.Logf("%d blocks are run or checked, %d are not", ran, not)
	if ran < 30 {
		t.Errorf("%d blocks were found", ran)
	}
}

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

// snippetImports are the packages that Go blocks may use without importing them.
var snippetImports = []string{
	"context", "database/sql", "errors", "fmt", "log", "net/http", "strings", "testing", "time",
	"github.com/jackc/pgx/v5", "github.com/jackc/pgx/v5/pgxpool",
	module + "/sdk/go", module + "/sdk/go/consumer", module + "/sdk/go/digest", module + "/sdk/go/idemhttp", module + "/sdk/go/inbox", module + "/sdk/go/outbox",
	module + "/sdk/go/idemhttp/idemconnect", module + "/sdk/go/idemhttp/idemrpc",
	module + "/sdk/go/idemhttp/idemjwt", module + "/sdk/go/sqltx", module + "/sdk/go/warifutest",
}

// snippetPrelude declares what Go blocks may assume that the reader already has.
const snippetPrelude = `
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
		chargeCard, mail func(ctx context.Context, text string) (string, error)
		findCharge func(ctx context.Context, key string) (string, bool, error)
		alert   func(event, finding string)
	)
	type Receipt struct{}
	type SoldOutError struct{ error }
`

// Unused variables and imports are allowed.
func TestGoBlocksInTheDocsTypeCheck(t *testing.T) {
	t.Parallel()
	fset := token.NewFileSet()
	imports := newSnippetImporter(t, fset)
	checked := 0
	for _, file := range documents(t) {
		for _, b := range readBlocks(t, file) {
			if b.kind() == "go" {
				checked++
				b.typeCheck(t, fset, imports)
			}
		}
	}
	if checked < 10 {
		t.Errorf("checked %d Go blocks, want at least 10", checked)
	}
}

// typeCheck type-checks a block: a program, declarations or statements.
func (b *codeBlock) typeCheck(t *testing.T, fset *token.FileSet, imports types.Importer) {
	t.Helper()
	header := "package docs\nimport (\n"
	for _, path := range snippetImports {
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
		sources = append(sources, header+snippetPrelude)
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
	_, _ = config.Check("docs", fset, files, nil) // config.Error reports every error
}

// newSnippetImporter imports packages from the compiler's export data.
func newSnippetImporter(t *testing.T, fset *token.FileSet) types.Importer {
	t.Helper()
	exports, err := exportData()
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

// exportData maps import paths to the compiler's export data.
var exportData = sync.OnceValues(func() (map[string]string, error) {
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}", "-buildvcs=false"}
	ctx, cancel := context.WithTimeout(context.Background(), buildTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", append(args, snippetImports...)...)
	cmd.Dir = repoRoot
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

// Each code block in the docs needs a reason not to run, a test that testedElsewhere names, or a kind
// that blockChecks knows. A kind with a nil check is run by another test. The log lists the blocks
// that are not run.
func TestEveryDocsBlockIsTestedOrGivesAReasonNotToBe(t *testing.T) {
	t.Parallel()
	ran, skipped := 0, 0
	for _, file := range documents(t) {
		for _, b := range readBlocks(t, file) {
			check, known := blockChecks[b.kind()]
			switch {
			case b.language == "text":
			case b.skipReason() != "":
				skipped++
				t.Logf("not run: %s: %s", b.location(), b.skipReason())
			case b.directive == "" && (testedElsewhere[b.language] != "" || testedElsewhere[b.file+" "+b.language] != ""):
				ran++
			case !known:
				t.Errorf("%s: no test runs this %q block: mark its kind, or why it is not run", b.location(), b.kind())
			case check != nil:
				ran++
				if err := check(t, &b); err != nil {
					t.Errorf("%s: %v", b.location(), err)
				}
			default:
				ran++
			}
		}
	}
	t.Logf("%d blocks are run or checked, %d are not", ran, skipped)
	if ran < 30 {
		t.Errorf("%d blocks are run or checked, want at least 30", ran)
	}
}

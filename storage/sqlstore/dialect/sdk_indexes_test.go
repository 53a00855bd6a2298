package dialect

import (
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree"
)

// isPostgresIndexFile reports whether a lint violation is only that a PostgreSQL file of an SDK's schema
// has no CockroachDB twin. Such a file may hold only an index, which the test below checks.
func isPostgresIndexFile(f finding) bool {
	return f.rule == "twins" && strings.HasPrefix(f.file, "migrations/") && strings.HasSuffix(f.file, ".postgres.sql")
}

// CockroachDB 26.1 and later lock a new table's schema, so a migration tool's CREATE INDEX fails. Each
// table must therefore declare inline the same indexes that PostgreSQL creates separately.
func TestSDKTablesDeclareThePostgresIndexesOnCockroach(t *testing.T) {
	t.Parallel()
	for _, dir := range []string{inboxSQL + "postgres/migrations", outboxSQL + "schema"} {
		cockroach, postgres := definitions{}, definitions{}
		for _, f := range mustLoad(t, os.DirFS(dir)) {
			parsed, err := parse(f.text)
			if err != nil {
				t.Fatalf("%s: %v", f.path, err)
			}
			if f.dialect != "cockroach" {
				postgres.add(parsed[0].AST)
			}
			if f.dialect == "postgres" {
				continue
			}
			cockroach.add(parsed[0].AST)
			if _, separate := parsed[0].AST.(*tree.CreateIndex); separate {
				t.Errorf("%s: declare the index inside CREATE TABLE", f.path)
			}
		}
		if len(postgres) == 0 || !maps.Equal(cockroach, postgres) {
			t.Errorf("%s:\nCockroachDB has %v\nPostgreSQL has  %v", dir, cockroach, postgres)
		}
	}
}

// definitions is a set of columns, keys and indexes, each with its table and without hash sharding.
type definitions map[string]bool

func (d definitions) add(ast tree.Statement) {
	switch n := ast.(type) {
	case *tree.CreateTable:
		for _, def := range n.Defs {
			if index, ok := def.(*tree.IndexTableDef); ok {
				def = &tree.IndexTableDef{Name: index.Name, Columns: index.Columns, Predicate: index.Predicate}
			}
			d[n.Table.Table()+" "+tree.AsString(def)] = true
		}
	case *tree.CreateIndex:
		d[n.Table.Table()+" "+tree.AsString(&tree.IndexTableDef{Name: n.Name, Columns: n.Columns, Predicate: n.Predicate})] = true
	default:
		d[tree.AsString(ast)] = true
	}
}

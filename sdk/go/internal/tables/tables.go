// Package tables holds the database code that inbox and outbox share: embedded SQL files,
// user-chosen table names, sweeps and transaction retries.
package tables

import (
	"cmp"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// Dialects lists the databases that have a schema.
var Dialects = []string{"postgres", "cockroach", "sqlite"}

// Set describes the tables of one package. It is immutable.
type Set struct {
	// Name is the package name, used in errors and in the DDL header.
	Name string
	// Files holds one SQL statement per file, written with the Default table name.
	Files fs.FS
	// Default is the table name to use if the user sets none.
	Default string
	// Version is the schema version. A new version must come with migration statements.
	Version int
	// Suffix is the longest suffix that is appended to the table name to name an index or auxiliary
	// table. The table name must leave room for it.
	Suffix string
	// Schema returns a dialect's DDL files in execution order.
	Schema func(dialect string) []string
	// Rename returns a replacer that substitutes table for Default in a statement.
	Rename func(table string) *strings.Replacer
}

// identifierBytesMax is the length at which PostgreSQL truncates identifiers.
const identifierBytesMax = 63

var tableNamePattern = regexp.MustCompile(`^([a-z_][a-z0-9_]*\.)?[a-z_][a-z0-9_]*$`)

// Check rejects a table name that would need quoting or that PostgreSQL would truncate.
func (s *Set) Check(table string) error {
	baseMax := identifierBytesMax - len(s.Suffix)
	namespace, base := Split(table)
	if tableNamePattern.MatchString(table) && len(base) <= baseMax && len(namespace) <= identifierBytesMax {
		return nil
	}
	return fmt.Errorf("table %q: the name must be 1-%d characters from [a-z0-9_] and must not start with a digit; "+
		"a schema prefix is optional", table, baseMax)
}

// Split splits "schema.table". namespace is empty for an unqualified name.
func Split(table string) (namespace, base string) {
	namespace, base, qualified := strings.Cut(table, ".")
	if !qualified {
		return "", table
	}
	return namespace, base
}

// Read returns the text of a file, including its comments.
func (s *Set) Read(file string) string {
	text, err := fs.ReadFile(s.Files, file)
	if err != nil {
		panic(err) // the files are embedded, so this is a bug
	}
	return strings.TrimSpace(string(text))
}

// ReadStatement returns the text of a file without its comment lines.
func (s *Set) ReadStatement(file string) string {
	var b strings.Builder
	for line := range strings.Lines(s.Read(file)) {
		if !strings.HasPrefix(line, "--") {
			b.WriteString(line)
		}
	}
	return strings.TrimSpace(b.String())
}

// DDL returns the statements that create the tables. They are idempotent.
func (s *Set) DDL(dialect, table string) (string, error) {
	table = cmp.Or(table, s.Default)
	if !slices.Contains(Dialects, dialect) {
		return "", fmt.Errorf("%s: dialect %q must be one of %s", s.Name, dialect, strings.Join(Dialects, ", "))
	}
	if err := s.Check(table); err != nil {
		return "", fmt.Errorf("%s: %w", s.Name, err)
	}
	if namespace, _ := Split(table); namespace != "" && dialect == "sqlite" {
		return "", fmt.Errorf("%s: table %q: a SQLite table name must not have a schema prefix", s.Name, table)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "-- Warifu %s, %s, schema version %d\n", s.Name, dialect, s.Version)
	for _, file := range s.Schema(dialect) {
		b.WriteString("\n" + s.Rename(table).Replace(s.Read(file)) + ";\n")
	}
	return b.String(), nil
}

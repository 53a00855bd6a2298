// Package tables has what inbox and outbox share: SQL in files, and tables of a name
// that their user chooses, in databases of his own.
package tables

import (
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// Dialects are the databases that there is a schema for, in their own words.
var Dialects = []string{"postgres", "cockroach", "sqlite"}

// Set is the tables of one package. It does not change.
type Set struct {
	// Name is the package's, for errors and the first line of the schema.
	Name string
	// Files are its statements, one in each, which speak of Default.
	Files fs.FS
	// Default is the table's name where nobody names one.
	Default string
	// Version is that of the schema: a later one comes with statements that lead from
	// this one to it.
	Version int
	// Suffix is the longest that the names of indexes and other tables add:
	// PostgreSQL keeps 63 bytes of a name.
	Suffix string
	// Schema lists the files that make the tables in a dialect, in their order.
	Schema func(dialect string) []string
	// Rename gives the statements the table's own name.
	Rename func(table string) *strings.Replacer
}

// identifierBytesMax is how much PostgreSQL keeps of a name.
const identifierBytesMax = 63

// tableNamePattern keeps names free of quotes and case.
var tableNamePattern = regexp.MustCompile(`^([a-z_][a-z0-9_]*\.)?[a-z_][a-z0-9_]*$`)

// Check refuses names that would have to be quoted, or be cut.
func (s *Set) Check(table string) error {
	baseMax := identifierBytesMax - len(s.Suffix)
	namespace, base := Split(table)
	if tableNamePattern.MatchString(table) && len(base) <= baseMax && len(namespace) <= identifierBytesMax {
		return nil
	}
	return fmt.Errorf("table %q: the name must be 1-%d characters from [a-z0-9_] and must not start with a digit; "+
		"a schema prefix is optional", table, baseMax)
}

// Split parts a table's name from its schema's, which may be empty.
func Split(table string) (namespace, base string) {
	namespace, base, qualified := strings.Cut(table, ".")
	if !qualified {
		return "", table
	}
	return namespace, base
}

// Read returns a file as it is.
func (s *Set) Read(file string) string {
	text, err := fs.ReadFile(s.Files, file)
	if err != nil {
		panic(err) // a file that is compiled in
	}
	return strings.TrimSpace(string(text))
}

// ReadStatement returns a file's statement without the comment, which is for us.
func (s *Set) ReadStatement(file string) string {
	var b strings.Builder
	for line := range strings.Lines(s.Read(file)) {
		if !strings.HasPrefix(line, "--") {
			b.WriteString(line)
		}
	}
	return strings.TrimSpace(b.String())
}

// DDL returns the statements that create the tables. They may be run again.
func (s *Set) DDL(dialect, table string) (string, error) {
	if table == "" {
		table = s.Default
	}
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

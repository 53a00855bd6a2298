package sqlstore_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// A new table or column must be added to copy/*.sql and to package transfer, or
// listed here as something that a copy need not carry.
func TestStoreCopyWritesEveryColumn(t *testing.T) {
	t.Parallel()
	// Import rebuilds registry_basis. It spills no step results.
	notCopied := []string{"registry_basis", "registry_leases", "warifu_schema", "warifu_schema_steps"}
	ctx := t.Context()
	conn, err := pgx.Connect(ctx, dedicatedSchema(t))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx) //nolint:errcheck // the test is over
	rows, err := conn.Query(ctx, `SELECT table_name || '.' || column_name FROM information_schema.columns
		WHERE table_schema = current_schema() AND table_name <> ALL ($1::TEXT[]) AND column_name <> 'spilled'`, notCopied)
	if err != nil {
		t.Fatal(err)
	}
	columns, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		t.Fatal(err)
	}

	files, err := filepath.Glob("copy/write_*.sql")
	if err != nil {
		t.Fatal(err)
	}
	write := regexp.MustCompile(`(?:INSERT INTO|COPY) (\w+) \(([^)]+)\)`)
	// Each pass skips the files of one dialect, and so checks those of the other.
	for _, other := range dialects {
		var written []string
		for _, file := range files {
			if strings.Contains(file, string(other)) {
				continue
			}
			sql, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			m := write.FindStringSubmatch(string(sql))
			for column := range strings.SplitSeq(m[2], ",") {
				written = append(written, m[1]+"."+strings.TrimSpace(column))
			}
		}
		for _, column := range columns {
			if !slices.Contains(written, column) {
				t.Errorf("a copy would lose %s", column)
			}
		}
		if len(columns) != len(written) {
			t.Errorf("the schema has %d columns to copy, and the copy writes %d", len(columns), len(written))
		}
	}
}

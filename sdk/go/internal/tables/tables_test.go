package tables

import (
	"strings"
	"testing"
	"testing/fstest"
)

func testSet() *Set {
	return &Set{
		Name: "box", Default: "box", Version: 3, Suffix: "_due",
		Files: fstest.MapFS{
			"a.sql": {Data: []byte("-- why\nCREATE TABLE box (a INT8)\n")}, "b.sql": {Data: []byte("CREATE INDEX box_due ON box (a)")},
		},
		Schema: func(string) []string { return []string{"a.sql", "b.sql"} },
		Rename: func(table string) *strings.Replacer {
			_, base := Split(table)
			return strings.NewReplacer("box_due", base+"_due", "box", table)
		},
	}
}

func TestCheckAcceptsOnlySafeTableNames(t *testing.T) {
	t.Parallel()
	s := testSet()
	// An index name appends "_due" to the table name, and must still fit in an identifier.
	longest := strings.Repeat("x", identifierBytesMax-len("_due"))
	for table, valid := range map[string]bool{
		"box": true, "_b0x": true, "app.box": true, longest: true, strings.Repeat("s", identifierBytesMax) + "." + longest: true,
		"": false, "0box": false, "Box": false, "a.b.c": false, ".box": false, "app.": false, `a"b`: false, "a;b": false, "a b": false,
		longest + "x": false, strings.Repeat("s", identifierBytesMax+1) + ".box": false, "bö": false, "box\n": false,
	} {
		if err := s.Check(table); (err == nil) != valid {
			t.Errorf("Check(%q) = %v, want valid = %t", table, err, valid)
		}
	}
}

func TestDDLUsesTheGivenTableNameAndRejectsBadInput(t *testing.T) {
	t.Parallel()
	s := testSet()
	for _, c := range []struct{ dialect, table, want string }{
		{"postgres", "", "-- Warifu box, postgres, schema version 3\n\n-- why\nCREATE TABLE box (a INT8);\n\nCREATE INDEX box_due ON box (a);\n"},
		{"cockroach", "app.seen", "-- Warifu box, cockroach, schema version 3\n\n-- why\nCREATE TABLE app.seen (a INT8);\n\nCREATE INDEX seen_due ON app.seen (a);\n"},
		// An empty want means an error.
		{"sqlite", "app.seen", ""}, {"oracle", "", ""}, {"", "", ""}, {"postgres", "a;b", ""},
	} {
		if got, err := s.DDL(c.dialect, c.table); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("case %+v: DDL returned error %v and text\n%s", c, err, got)
		}
	}
	if got := s.ReadStatement("a.sql"); got != "CREATE TABLE box (a INT8)" {
		t.Errorf("ReadStatement = %q, want the statement without its comment", got)
	}
}

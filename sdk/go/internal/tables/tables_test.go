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

func TestNames(t *testing.T) {
	t.Parallel()
	s := testSet()
	longest := strings.Repeat("x", identifierBytesMax-len("_due"))
	for table, good := range map[string]bool{
		"box": true, "_b0x": true, "app.box": true, longest: true, strings.Repeat("s", identifierBytesMax) + "." + longest: true,
		"": false, "0box": false, "Box": false, "a.b.c": false, ".box": false, "app.": false, `a"b`: false, "a;b": false, "a b": false,
		longest + "x": false, strings.Repeat("s", identifierBytesMax+1) + ".box": false, "bö": false, "box\n": false,
	} {
		if err := s.Check(table); (err == nil) != good {
			t.Errorf("%q: %v", table, err)
		}
	}
}

func TestDDL(t *testing.T) {
	t.Parallel()
	s := testSet()
	for _, c := range []struct{ dialect, table, want string }{
		{"postgres", "", "-- Warifu box, postgres, schema version 3\n\n-- why\nCREATE TABLE box (a INT8);\n\nCREATE INDEX box_due ON box (a);\n"},
		{"cockroach", "app.seen", "-- Warifu box, cockroach, schema version 3\n\n-- why\nCREATE TABLE app.seen (a INT8);\n\nCREATE INDEX seen_due ON app.seen (a);\n"},
		{"sqlite", "app.seen", ""}, {"oracle", "", ""}, {"", "", ""}, {"postgres", "a;b", ""},
	} {
		if got, err := s.DDL(c.dialect, c.table); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%+v: %v\n%s", c, err, got)
		}
	}
	if got := s.ReadStatement("a.sql"); got != "CREATE TABLE box (a INT8)" {
		t.Errorf("%q", got)
	}
}

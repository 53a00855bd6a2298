package outbox

import (
	"strings"
	"testing"
	"time"
)

func TestInvalidConfigIsRejectedAndDDLFitsEachDialect(t *testing.T) {
	t.Parallel()
	for _, table := range []string{"1a", "A", "a.b.c", `a"`, "a;b", strings.Repeat("a", 56)} {
		_, noDDL := DDL("sqlite", table)
		_, noBox := New(Config{Table: table})
		if noDDL == nil || noBox == nil {
			t.Errorf("table %q is accepted", table)
		}
	}
	if _, err := DDL("oracle", ""); err == nil {
		t.Error("DDL accepted an unknown dialect")
	}
	_, err := NewRelay(RelayConfig{Batch: 1001, PublishTimeout: time.Hour, Poll: time.Hour, DelayMin: time.Hour, Parking: 2, AttemptsMax: -1, Retention: -1, SweepEvery: -1})
	for _, field := range []string{"Outbox", "DB", "Publisher", "Batch", "Lease", "Poll", "DelayMin", "Parking", "AttemptsMax", "Retention", "SweepEvery"} {
		if err == nil || !strings.Contains(err.Error(), field+" ") {
			t.Errorf("NewRelay's error does not mention %s: %v", field, err)
		}
	}
	if _, err := DDL("sqlite", "app.box"); err == nil {
		t.Error("DDL accepted a schema name on SQLite")
	}
	for _, dialect := range Dialects {
		text, err := DDL(dialect, "mine")
		if want := map[string]int{"cockroach": 2}[dialect]; strings.Count(text, "USING HASH") != want {
			t.Errorf("want %d hashed indexes in:\n%s", want, text)
		}
		statements := map[string]int{"postgres": 10, "sqlite": 10, "cockroach": 4}[dialect]
		if err != nil || strings.Contains(text, DefaultTable) || strings.Contains(text, nowInFiles) || strings.Count(text, ";\n") != statements {
			t.Errorf("DDL: %v, want %d statements without placeholders in:\n%s", err, statements, text)
		}
	}
}

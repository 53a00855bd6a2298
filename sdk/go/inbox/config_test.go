package inbox_test

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/inbox"
)

// TestNew says everything that is wrong at once.
func TestNew(t *testing.T) {
	t.Parallel()
	ok := inbox.Config{RedeliveryWindow: 400 * 24 * time.Hour, Retention: 400 * 24 * time.Hour, Table: "a_1.b_2", MaxBody: 16 << 20, Attempts: 100, SweepBatch: 10_000, SweepEvery: time.Millisecond}
	if _, err := inbox.New(ok); err != nil {
		t.Error(err)
	}
	for _, c := range []struct {
		cfg  inbox.Config
		says []string
	}{
		{inbox.Config{}, []string{"RedeliveryWindow 0s"}},
		{inbox.Config{RedeliveryWindow: 401 * 24 * time.Hour}, []string{"RedeliveryWindow", "Retention"}},
		{inbox.Config{RedeliveryWindow: 4 * time.Hour, Retention: 4*time.Hour - 1}, []string{"shorter than the redelivery window of 4h"}},
		{
			inbox.Config{Table: "Seen", MaxBody: -1, Attempts: 101, SweepEvery: -1, SweepBatch: 10_001},
			[]string{"table \"Seen\"", "RedeliveryWindow", "MaxBody", "Attempts", "SweepEvery", "SweepBatch"},
		},
	} {
		_, err := inbox.New(c.cfg)
		for _, says := range c.says {
			if err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("%v, wanted %q", err, says)
			}
		}
	}
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "a b", strings.Repeat("x", 129)} {
		if _, err := in.ForTenant(name); err == nil {
			t.Errorf("tenant %q", name)
		}
	}
}

func TestDDL(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ dialect, table, has, hasNot string }{
		{"postgres", "", "CREATE TABLE IF NOT EXISTS warifu_inbox (", "USING HASH"},
		{"postgres", "app.seen", "CREATE INDEX IF NOT EXISTS seen_expiry ON app.seen (expires_at);", "warifu_inbox"},
		{"cockroach", "seen", "INDEX seen_expiry (expires_at) USING HASH\n);", "warifu_inbox"},
		{"cockroach", "app.seen", "INDEX seen_expiry (", "\nCREATE INDEX"},
		{"sqlite", "seen", "BLOB    NOT NULL PRIMARY KEY", "TIMESTAMPTZ"},
	} {
		text, err := inbox.DDL(c.dialect, c.table)
		if err != nil || !strings.Contains(text, c.has) || strings.Contains(text, c.hasNot) || !strings.Contains(text, "schema version 1\n") {
			t.Errorf("%s: %v\n%s", c.dialect, err, text)
		}
		if n, statements := strings.Count(text, ";"), strings.Count(text, "\nCREATE "); n != statements {
			t.Errorf("%s: %d semicolons in %d statements: scripts are split at them", c.dialect, n, statements)
		}
	}
	for _, c := range [][2]string{{"oracle", ""}, {"sqlite", "app.seen"}, {"postgres", "a;b"}, {"postgres", "A"}, {"postgres", "a.b.c"}, {"postgres", strings.Repeat("x", 57)}, {"postgres", "1a"}} {
		if text, err := inbox.DDL(c[0], c[1]); err == nil {
			t.Errorf("%s, %s: %s", c[0], c[1], text)
		}
	}
}

// TestOtherTable: the table's name is everywhere, and its DDL can be run again.
func TestOtherTable(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, s *shop) {
		t.Helper()
		dialect, table := "postgres", "app_"+strings.ToLower(strings.Map(letters, t.Name()))+".seen"
		if s.Backend == "sqlite" {
			dialect, table = "sqlite", "seen"
		} else {
			schema, _, _ := strings.Cut(table, ".")
			s.script(t, "CREATE SCHEMA "+schema)
		}
		s.script(t, "DROP TABLE warifu_inbox")
		ddl, err := inbox.DDL(dialect, table)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			s.script(t, ddl)
		}
		in := s.inbox(t, func(c *inbox.Config) { c.Table = table })
		for _, applied := range []bool{true, false} {
			if r, err := s.deliver(t.Context(), in, "E1", "item", -3); err != nil || r.Applied != applied {
				t.Errorf("%+v, %v", r, err)
			}
		}
		if n, err := in.Sweep(t.Context(), s.read, 10); err != nil || n != 0 {
			t.Errorf("%d, %v", n, err)
		}
	})
}

func letters(r rune) rune {
	if r >= 'a' && r <= 'z' {
		return r
	}
	return '_'
}

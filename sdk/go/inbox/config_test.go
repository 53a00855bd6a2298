package inbox_test

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/inbox"
)

func TestNewReportsEveryInvalidSetting(t *testing.T) {
	t.Parallel()
	ok := inbox.Config{RedeliveryWindow: 400 * 24 * time.Hour, Retention: 400 * 24 * time.Hour, Table: "a_1.b_2", MaxBody: 16 << 20, Attempts: 100, SweepBatch: 10_000, SweepEvery: time.Millisecond}
	if _, err := inbox.New(ok); err != nil {
		t.Error(err)
	}
	for _, c := range []struct {
		cfg        inbox.Config
		wantErrors []string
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
		for _, want := range c.wantErrors {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("New() = %v, want an error containing %q", err, want)
			}
		}
	}
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "a b", strings.Repeat("x", 129)} {
		if _, err := in.ForTenant(name); err == nil {
			t.Errorf("ForTenant(%q) succeeded, want an error", name)
		}
	}
}

func TestDDLMatchesTheDialectAndRejectsBadTableNames(t *testing.T) {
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
			t.Errorf("%s: %v, want a schema version and %q but not %q in:\n%s", c.dialect, err, c.has, c.hasNot, text)
		}
		if n, statements := strings.Count(text, ";"), strings.Count(text, "\nCREATE "); n != statements {
			t.Errorf("%s: %d semicolons in %d statements: scripts are split at them", c.dialect, n, statements)
		}
	}
	// Each pair is a dialect and a table name, one of which is invalid.
	for _, c := range [][2]string{{"oracle", ""}, {"sqlite", "app.seen"}, {"postgres", "a;b"}, {"postgres", "A"}, {"postgres", "a.b.c"}, {"postgres", strings.Repeat("x", 57)}, {"postgres", "1a"}} {
		if text, err := inbox.DDL(c[0], c[1]); err == nil {
			t.Errorf("DDL(%s, %s) = %s, want an error", c[0], c[1], text)
		}
	}
}

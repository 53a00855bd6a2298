package inbox_test

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/inbox"
)

// The test's name becomes a schema name, so it must stay short.
func TestCustomTableNameIsUsed(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		dialect, table := "postgres", "app_"+strings.ToLower(strings.Map(letterOrUnderscore, t.Name()))+".seen"
		if s.Backend == "sqlite" {
			dialect, table = "sqlite", "seen"
		} else {
			schema, _, _ := strings.Cut(table, ".")
			s.execScript(t, "CREATE SCHEMA "+schema)
		}
		s.execScript(t, "DROP TABLE warifu_inbox")
		ddl, err := inbox.DDL(dialect, table)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // the DDL is idempotent
			s.execScript(t, ddl)
		}
		in := s.newInbox(t, func(c *inbox.Config) { c.Table = table })
		for _, applied := range []bool{true, false} {
			if r, err := s.deliver(t.Context(), in, "E1", "item", -3); err != nil || r.Applied != applied {
				t.Errorf("result = %+v, %v, want Applied = %t", r, err, applied)
			}
		}
		if n, err := in.Sweep(t.Context(), s.pool, 10); err != nil || n != 0 {
			t.Errorf("swept %d, %v, want 0", n, err)
		}
	})
}

func letterOrUnderscore(r rune) rune {
	if r >= 'a' && r <= 'z' {
		return r
	}
	return '_'
}

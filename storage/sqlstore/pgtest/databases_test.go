package pgtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
)

func TestSchemasAndDatabasesAreIsolatedAndDroppable(t *testing.T) {
	t.Parallel()
	s := startServer(t, Config{})
	admin := dial(t, s.URL())
	for _, c := range []struct {
		name   string
		create func(context.Context) (string, func(context.Context) error, error)
		count  string // a query that counts the objects of this kind
		before string // the query's result without any of the test's objects
	}{
		{"schemas", s.Schema, "SELECT count(*)::text FROM pg_namespace WHERE nspname LIKE 'schema%'", "0"},
		{"databases", s.Database, "SELECT count(*)::text FROM pg_database WHERE NOT datistemplate", "2"},
	} {
		const many = 6
		var urls [many]string
		var drops [many]func(context.Context) error
		var group sync.WaitGroup
		for i := range many {
			group.Go(func() {
				var err error
				if urls[i], drops[i], err = c.create(context.Background()); err != nil {
					t.Errorf("%s: %v", c.name, err)
				}
			})
		}
		group.Wait()
		if t.Failed() {
			return
		}
		for i, url := range urls {
			mustExec(t, dial(t, url), "CREATE TABLE lonely (n int)", fmt.Sprintf("INSERT INTO lonely VALUES (%d)", i))
		}
		for i, url := range urls {
			if got := queryValue(t, dial(t, url), "SELECT string_agg(n::text, ' ') FROM lonely"); got != fmt.Sprint(i) {
				t.Errorf("%s: number %d has the rows %s, want only its own", c.name, i, got)
			}
		}
		if got := queryValue(t, admin, "SELECT (to_regclass('lonely') IS NULL)::text"); got != "true" {
			t.Errorf("%s: the table was created in the server's default database", c.name)
		}
		for _, drop := range drops { // the connections are still open
			mustNil(t, drop(t.Context()))
			mustNil(t, drop(t.Context()))
		}
		if got := queryValue(t, admin, c.count); got != c.before {
			t.Errorf("%s: %s are left, want %s", c.name, got, c.before)
		}
	}
}

func TestOnlyTheSchemasURLSetsItsSearchPath(t *testing.T) {
	t.Parallel()
	s := startServer(t, Config{})
	url, _, err := s.Schema(t.Context())
	mustNil(t, err)
	conn := dial(t, url)
	schema, rest, _ := strings.Cut(queryValue(t, conn, "SHOW search_path"), ",")
	if rest != "pg_catalog" || queryValue(t, conn, "SELECT current_schema()::text") != schema {
		t.Errorf("search_path = %s,%s; want the current schema and then pg_catalog", schema, rest)
	}
	if got := queryValue(t, dial(t, s.URL()), "SHOW search_path"); strings.Contains(got, schema) {
		t.Errorf("the default search_path = %s, want it without the test schema", got)
	}
}

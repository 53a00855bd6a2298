package dbtls

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRemoteURLNeedsAChosenMode(t *testing.T) {
	services := filepath.Join(t.TempDir(), "services")
	const content = "[remote]\nhost=db.invalid\n[verified]\nhost=db.invalid\nsslmode=verify-full\n[local]\nhost=127.0.0.1\n"
	if err := os.WriteFile(services, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		url, variable string
		want          error
	}{
		{"postgres://u@db.invalid/x", "", ErrNoMode},
		{"cockroach://u@192.0.2.1:26257/x", "", ErrNoMode},
		{"postgres://[2001:db8::1]/x", "", ErrNoMode},
		{"postgres://localhost.invalid/x", "", ErrNoMode},
		{"postgres://db.invalid/x?sslmode=", "", ErrNoMode},
		{"postgres://db.invalid/x?application_name=sslmode%3Dprefer", "", ErrNoMode},
		{"postgres://localhost,db.invalid/x", "", ErrNoMode},
		{"postgres://db.invalid,127.0.0.1/x", "", ErrNoMode},
		{"postgres://localhost/x?host=db.invalid", "", ErrNoMode},
		{"postgres:///x?host=/run/postgresql,db.invalid", "", ErrNoMode},
		{"postgres:///x", "PGHOST=db.invalid", ErrNoMode},
		{"postgres:///x?service=remote", "", ErrNoMode},
		{"postgres:///x", "PGSERVICE=remote", ErrNoMode},

		{"postgres://db.invalid/x?sslmode=verify-full", "", nil},
		{"postgres://db.invalid,/x?sslmode=require", "PGHOST=/run/postgresql", nil},
		{"postgres:///x?sslmode=require&host=db.invalid,/run/postgresql", "", nil},
		{"postgres://db.invalid/x?sslmode=prefer", "", nil},
		{"postgres://db.invalid:1,db.invalid:2/x?sslmode=allow", "", nil},
		{"postgres://db.invalid/x?sslmode=disable", "", nil},
		{"postgres://db.invalid/x?sslnegotiation=direct", "", nil},
		{"postgres://db.invalid/x", "PGSSLMODE=disable", nil},
		{"postgres://db.invalid/x", "PGSSLMODE=prefer", nil},
		{"postgres:///x?service=verified", "", nil},

		{"postgres://localhost,127.0.0.2,[::1]/x", "", nil},
		{"postgres:///x", "", nil},
		{"postgres://%2Frun%2Fpostgresql/x", "", nil},
		{"postgres:///x?service=local", "", nil},
	} {
		t.Run(c.variable+" "+c.url, func(t *testing.T) {
			for _, name := range []string{"PGHOST", "PGSERVICE", "PGSSLMODE", "PGSSLROOTCERT", "PGSSLNEGOTIATION"} {
				t.Setenv(name, "")
			}
			t.Setenv("PGSERVICEFILE", services)
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, value)
			}
			if err := Check(c.url); !errors.Is(err, c.want) {
				t.Errorf("Check = %v, want %v", err, c.want)
			}
		})
	}
}

package appdb

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/cmd/internal/dbtls"
)

func TestParseURLAcceptsOnlyWellFormedPostgresURLs(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]error{
		"postgres://u@localhost/app":                           nil,
		"postgresql://u@h/app?sslaccept=strict":                nil,
		"cockroach://u@h/app?pool_max_conns=2&sslmode=disable": nil,
		"postgres://u:SECRET@h/app":                            dbtls.ErrNoMode,
		"postgres":                                             ErrScheme,
		"mysql://u:SECRET@h/app":                               ErrScheme,
		"postgres://u:SECRET%@h/app":                           ErrInvalid,
		"postgres://u:SEC@RET@h/app":                           ErrInvalid,
	} {
		cfg, err := ParseURL(address)
		if !errors.Is(err, want) {
			t.Errorf("%s: error = %v, want %v", address, err, want)
		}
		if err != nil {
			continue
		}
		if c := cfg.ConnConfig; c.Database != "app" || c.DefaultQueryExecMode != pgx.QueryExecModeExec || c.RuntimeParams["pool_max_conns"] != "" {
			t.Errorf("%s: database %q, mode %v, parameters %v; want app, exec mode and no pool_max_conns", address, c.Database, c.DefaultQueryExecMode, c.RuntimeParams)
		}
	}
}

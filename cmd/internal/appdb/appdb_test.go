package appdb

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestParseURLAcceptsOnlyWellFormedPostgresURLs(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]error{
		"postgres://u@h/app":                   nil,
		"postgresql://u@h/app":                 nil,
		"cockroach://u@h/app?pool_max_conns=2": nil,
		"postgres":                             ErrScheme,
		"mysql://u:SECRET@h/app":               ErrScheme,
		"postgres://u:SECRET%@h/app":           ErrInvalid,
		"postgres://u:SEC@RET@h/app":           ErrInvalid,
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

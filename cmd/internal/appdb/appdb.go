// Package appdb parses the URL of an application's database, for `warifu outbox` and warifu-relay.
package appdb

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/cmd/internal/dbtls"
)

var (
	// ErrScheme means that the URL is not for PostgreSQL or CockroachDB.
	ErrScheme = errors.New("the URL must start with postgres:// or cockroach://")
	// ErrInvalid replaces a parser's error, which can quote the password.
	ErrInvalid = errors.New("the URL is invalid; check its parameters, and percent-encode special characters in the password")
)

// ParseURL returns settings that also work behind a transaction pooler. It accepts Prisma's
// parameters. Its errors never contain a part of the URL.
func ParseURL(address string) (*pgxpool.Config, error) {
	scheme, rest, found := strings.Cut(address, "://")
	if !found || scheme != "postgres" && scheme != "postgresql" && scheme != "cockroach" {
		return nil, ErrScheme
	}
	address, err := fromPrisma("postgres://" + rest)
	if err != nil {
		return nil, err
	}
	cfg, err := pgxpool.ParseConfig(address)
	if err != nil {
		return nil, ErrInvalid
	}
	// After an unescaped @, the rest of the password becomes the host, which a lookup would reveal.
	if host := cfg.ConnConfig.Host; strings.Index(host, "@") > 0 && !strings.HasPrefix(host, "/") {
		return nil, ErrInvalid
	}
	if err := dbtls.Check(address); err != nil {
		return nil, err
	}
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	return cfg, nil
}

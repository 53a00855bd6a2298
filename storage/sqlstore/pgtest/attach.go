package pgtest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// ErrAttached is returned by the methods that control the server process when
// the Server came from Attach.
var ErrAttached = errors.New("an external PostgreSQL server cannot be controlled")

// ErrURL is returned by Attach for a URL that the tests cannot use.
var ErrURL = errors.New("unusable PostgreSQL URL")

// dropTimeout bounds the clean-up of an external server.
const dropTimeout = 2 * time.Minute

// Attach uses a PostgreSQL server that is already running. It creates a database with a random name
// and leaves existing databases unchanged. Close drops every database that this Server created. The
// URL must name a superuser and a TCP host. The host must accept connections without TLS, because
// tests inject faults through a proxy that reads the wire protocol.
func Attach(ctx context.Context, rawURL string) (*Server, error) {
	external, err := parseExternal(rawURL)
	if err != nil {
		return nil, err
	}
	s := &Server{external: external, database: "warifu_test_" + strings.ToLower(rand.Text()[:10])}
	if err := s.execIn(ctx, s.adminDatabase(), "CREATE DATABASE "+s.database); err != nil {
		return nil, fmt.Errorf("attach to PostgreSQL at %s: %w", s.Addr(), err)
	}
	return s, nil
}

// parseExternal keeps the URL out of its errors, since it may hold a password.
func parseExternal(rawURL string) (*url.URL, error) {
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "postgres" && u.Scheme != "postgresql" || u.Hostname() == "" {
		return nil, fmt.Errorf("%w: want postgres://USER[:PASSWORD]@HOST[:PORT][/DATABASE]", ErrURL)
	}
	query := u.Query()
	switch mode := query.Get("sslmode"); mode {
	case "", "disable", "allow", "prefer":
	default:
		return nil, fmt.Errorf("%w: sslmode=%s, but the fault proxy needs connections without TLS", ErrURL, mode)
	}
	query.Set("sslmode", "disable")
	u.Scheme, u.RawQuery = "postgres", query.Encode()
	if u.Port() == "" {
		u.Host = net.JoinHostPort(u.Hostname(), "5432")
	}
	return u, nil
}

// dropDatabases drops the databases that Attach and Server.Database created.
func (s *Server) dropDatabases() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), dropTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, s.url(s.adminDatabase(), nil))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close(ctx)) }()
	rows, err := conn.Query(ctx, "SELECT datname FROM pg_database WHERE starts_with(datname, $1)", s.database)
	if err != nil {
		return err
	}
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, name := range names {
		_, dropErr := conn.Exec(ctx, "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)")
		err = errors.Join(err, dropErr)
	}
	return err
}

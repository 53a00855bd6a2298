package pgtest

import (
	"context"
	"errors"
	"fmt"
	"net/url"

	"github.com/jackc/pgx/v5"
)

// Schema creates an empty, uniquely named schema and returns a URL with it as the search path. The
// returned function drops the schema and its contents. Calling it is optional and idempotent.
func (s *Server) Schema(ctx context.Context) (schemaURL string, drop func(context.Context) error, err error) {
	name := s.uniqueName("schema")
	if err := s.execIn(ctx, s.database, "CREATE SCHEMA "+name); err != nil {
		return "", nil, fmt.Errorf("create a schema: %w", err)
	}
	drop = func(ctx context.Context) error {
		if err := s.execIn(ctx, s.database, "DROP SCHEMA IF EXISTS "+name+" CASCADE"); err != nil {
			return fmt.Errorf("drop a schema: %w", err)
		}
		return nil
	}
	return s.url(s.database, url.Values{"search_path": {name + ",pg_catalog"}}), drop, nil
}

// Database creates an empty, uniquely named database and returns its URL. The returned function
// disconnects the database's clients and drops it. Calling it is optional and idempotent.
func (s *Server) Database(ctx context.Context) (databaseURL string, drop func(context.Context) error, err error) {
	name := s.uniqueName(s.database)
	if err := s.execIn(ctx, s.adminDatabase(), "CREATE DATABASE "+name); err != nil {
		return "", nil, fmt.Errorf("create a database: %w", err)
	}
	drop = func(ctx context.Context) error {
		if err := s.execIn(ctx, s.adminDatabase(), "DROP DATABASE IF EXISTS "+name+" WITH (FORCE)"); err != nil {
			return fmt.Errorf("drop a database: %w", err)
		}
		return nil
	}
	return s.url(name, nil), drop, nil
}

// adminDatabase returns the database to connect to for CREATE and DROP DATABASE.
func (s *Server) adminDatabase() string {
	if s.external != nil && len(s.external.Path) > 1 {
		return s.external.Path[1:]
	}
	return "postgres"
}

// uniqueName returns a new identifier that needs no quoting.
func (s *Server) uniqueName(kind string) string { return fmt.Sprintf("%s_%d", kind, s.names.Add(1)) }

func (s *Server) execIn(ctx context.Context, database, statement string) error {
	conn, err := pgx.Connect(ctx, s.url(database, nil))
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, statement)
	return errors.Join(err, conn.Close(ctx))
}

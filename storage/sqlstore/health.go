package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage"
)

// readyTimeout is short, because a readiness probe needs a prompt response.
const readyTimeout = 2 * time.Second

// ErrVersion means that the database is older than the store supports.
var ErrVersion = errors.New("the database version is too old")

// errReadOnly means that an open connection leads to a standby or a read-only database.
var errReadOnly = errors.New("the database is read-only")

// ErrEncoding means that the database does not store text as UTF-8.
var ErrEncoding = errors.New("the database's encoding is not UTF8")

// checkDatabase rejects an unsupported database, and loads the initial state for store time and
// fencing tokens.
func (s *Store) checkDatabase(ctx context.Context) error {
	var serverVersion, encoding string
	err := s.retry(ctx, s.traffic, reads, func(_ context.Context, t *txn) error {
		pg := t.conn.Conn().PgConn()
		if serverVersion = pg.ParameterStatus("crdb_version"); serverVersion == "" {
			serverVersion = pg.ParameterStatus("server_version")
		}
		encoding = pg.ParameterStatus("server_encoding")
		return nil
	})
	if err != nil {
		return fmt.Errorf("sqlstore: connect: %w", err)
	}
	oldest := version{PostgresMajorMin, 0}
	if s.dialect == Cockroach {
		oldest = version{CockroachMajorMin, CockroachMinorMin}
	}
	if v := parseVersion(serverVersion); !v.atLeast(oldest) {
		return fmt.Errorf("sqlstore: %w: found %q, but %d.%d or later is required", ErrVersion, serverVersion, oldest.major, oldest.minor)
	}
	if found := advisoriesFor(serverVersion); s.dialect == Cockroach && found != "" {
		s.cfg.Logger.WarnContext(ctx, "this CockroachDB release can lose data", "version", serverVersion, "advisories", found)
	}
	if s.dialect == Postgres && encoding != "UTF8" {
		return fmt.Errorf("sqlstore: %w: found %s; create the database with ENCODING 'UTF8'", ErrEncoding, encoding)
	}
	if err := s.retry(ctx, s.sweeps, readsUnconfirmed, s.loadFenceOffset); err != nil {
		return err
	}
	if err := s.retry(ctx, s.sweeps, readsUnconfirmed, s.readInitialState); err != nil || !s.sharesClock() {
		return err
	}
	// Agree with the other servers on whether the database's clock has jumped. syncClock writes, so
	// it fails if the schema or a synchronous standby is missing. The failure is safe to ignore,
	// because the first claim then retries syncClock before it returns.
	if err := s.retry(ctx, s.traffic, writes, func(ctx context.Context, t *txn) error { return t.syncClock(ctx, followClock) }); err != nil {
		s.cfg.Logger.DebugContext(ctx, "cannot compare the clock with other servers yet", "error", err)
	}
	return nil
}

// readInitialState reads the database's clock and WAL position, as baselines for detecting clock
// jumps and lost commits.
func (s *Store) readInitialState(ctx context.Context, t *txn) error {
	if s.dialect == Postgres {
		if err := s.verifyHistory(ctx, t.conn); err != nil {
			return err
		}
		t.instance, _ = s.wal.current()
	}
	_, err := t.now(ctx, s.bounds())
	return err
}

// Ready implements storage.Store.
func (s *Store) Ready(ctx context.Context) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	// The probe has a dedicated pool, so that load and background work cannot fail readiness.
	p := s.probe
	if s.login.failing.Load() {
		p = s.traffic // the login check gave up the probe's connection, but claims may still work
	}
	err := s.exec(ctx, p, reads, func(*txn) []query {
		return []query{{sql: sqlReady, row: func(r row) error {
			if r.text() != "off" {
				return errReadOnly
			}
			return r.end()
		}}}
	})
	if err == nil && s.wasFullWithin(fullReportedFor) {
		return storage.ErrFull
	}
	return err
}

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// NewStandby starts a streaming standby from a base backup of s. It is
// asynchronous until RequireStandby is called on s. The caller closes it.
func (s *Server) NewStandby(ctx context.Context) (*Server, error) {
	if s.external != nil {
		return nil, fmt.Errorf("new standby: %w", ErrAttached)
	}
	standby, err := prepare(ctx, s.cfg)
	if err != nil {
		return nil, fmt.Errorf("new standby: %w", err)
	}
	if err := standby.startAsStandbyOf(ctx, s, standby.startOnFreePort); err != nil {
		return nil, fmt.Errorf("new standby: %w", errors.Join(err, standby.Close()))
	}
	return standby, nil
}

// Rejoin replaces the data of a stopped server with a base backup of primary, and starts it as a
// standby. The server keeps its address, so a URL that lists both hosts stays valid.
func (s *Server) Rejoin(ctx context.Context, primary *Server) error {
	if err := s.removeData(); err != nil {
		return fmt.Errorf("rejoin: %w", err)
	}
	if err := s.startAsStandbyOf(ctx, primary, func(context.Context) error { return s.Start() }); err != nil {
		return fmt.Errorf("rejoin: %w", err)
	}
	return nil
}

// removeData keeps the data directory itself, by which the watchdog finds the server's processes.
func (s *Server) removeData() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch _, err := s.running(); {
	case err == nil:
		return errors.New("the PostgreSQL server is still running")
	case !errors.Is(err, ErrNotRunning):
		return err
	}
	entries, err := os.ReadDir(s.dataDir())
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(s.dataDir(), entry.Name())))
	}
	return err
}

func (s *Server) startAsStandbyOf(ctx context.Context, primary *Server, start func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, initWait)
	defer cancel()
	program := filepath.Join(filepath.Dir(s.programs.postgres), "pg_basebackup")
	output, err := s.account.command(ctx, s.dataDir(), program,
		"-D", s.dataDir(), "-d", primary.URL(), "--write-recovery-conf", "--checkpoint=fast", "--no-sync").CombinedOutput()
	if err != nil {
		return fmt.Errorf("pg_basebackup: %w; output:\n%s", err, lastLines(output))
	}
	if err := start(ctx); err != nil {
		return err
	}
	return primary.Await(ctx, "EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming')")
}

// CatchUp waits until a standby has replayed all that primary had flushed before the call.
func (s *Server) CatchUp(ctx context.Context, primary *Server) error {
	var flushed string
	err := retryOn(ctx, primary.URL(), "the primary's WAL position", func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::TEXT").Scan(&flushed)
	})
	if err != nil {
		return err
	}
	return s.Await(ctx, "pg_last_wal_replay_lsn() >= '"+flushed+"'")
}

// StopReplication disconnects a standby from its primary. The standby keeps running, and
// lacks every commit that starts after the call.
func (s *Server) StopReplication(ctx context.Context) error {
	if s.external != nil {
		return fmt.Errorf("stop replication: %w", ErrAttached)
	}
	for _, sql := range []string{"ALTER SYSTEM SET primary_conninfo = ''", "SELECT pg_reload_conf()"} {
		if err := s.execIn(ctx, role, sql); err != nil {
			return fmt.Errorf("stop replication: %w", err)
		}
	}
	return s.Await(ctx, "NOT EXISTS (SELECT FROM pg_stat_wal_receiver)")
}

// RequireStandby makes commits wait for a standby. One must be connected.
func (s *Server) RequireStandby(ctx context.Context) error {
	if s.external != nil {
		return fmt.Errorf("require a standby: %w", ErrAttached)
	}
	// PostgreSQL's checkpointer process applies synchronous_standby_names for all sessions.
	// CHECKPOINT waits for that process, so the setting is in effect afterwards.
	for _, sql := range []string{"ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()", "CHECKPOINT"} {
		if err := s.execIn(ctx, role, sql); err != nil {
			return fmt.Errorf("require a standby: %w", err)
		}
	}
	return s.Await(ctx, "EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')")
}

// Promote turns a standby into a primary and waits until it accepts writes.
func (s *Server) Promote(ctx context.Context) error {
	if s.external != nil {
		return fmt.Errorf("promote: %w", ErrAttached)
	}
	if err := s.execIn(ctx, role, "SELECT pg_promote(false)"); err != nil {
		return fmt.Errorf("promote: %w", err)
	}
	return s.Await(ctx, "NOT pg_is_in_recovery()")
}

// Await polls a SQL condition until it is true, for at most two minutes.
func (s *Server) Await(ctx context.Context, condition string) error {
	return await(ctx, s.URL(), condition)
}

func await(ctx context.Context, url, condition string) error {
	return retryOn(ctx, url, condition, func(ctx context.Context, conn *pgx.Conn) error {
		var met bool
		if err := conn.QueryRow(ctx, "SELECT "+condition, pgx.QueryExecModeSimpleProtocol).Scan(&met); err != nil || met {
			return err
		}
		return errors.New("it is false")
	})
}

// retryOn calls try, each time with a new connection, until it succeeds or readyWait has passed.
func retryOn(ctx context.Context, url, what string, try func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, readyWait)
	defer cancel()
	err := poll.Until(ctx, func() error {
		conn, err := pgx.Connect(ctx, url)
		if err != nil {
			return err
		}
		defer conn.Close(ctx) //nolint:errcheck // try has its result
		return try(ctx, conn)
	})
	if err != nil {
		return fmt.Errorf("wait for %s: %w", what, err)
	}
	return nil
}

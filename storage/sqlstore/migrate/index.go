package migrate

import (
	"context"
	_ "embed" // for go:embed
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

//go:embed queries/repair_index.postgres.sql
var repairIndex string

// setLockTimeout sets the session's lock timeout, except behind a connection pooler, where the
// setting would leak to other clients. $2 is the process ID that the connection reported, which
// behind a pooler differs from pg_backend_pid().
const setLockTimeout = "SELECT set_config('lock_timeout', $1::TEXT, false) WHERE pg_backend_pid() = $2::INT8"

var concurrentIndex = regexp.MustCompile(`^CREATE INDEX CONCURRENTLY IF NOT EXISTS ([a-z0-9_]+)\s`)

// concurrentIndex returns the name of the index that the step builds without
// blocking writes, or "".
func (s Step) concurrentIndex() string {
	if m := concurrentIndex.FindStringSubmatch(s.SQL); m != nil {
		return m[1]
	}
	return ""
}

// buildIndex runs the create statement, and returns nil once the index is valid. An interrupted
// build leaves an invalid index, which IF NOT EXISTS skips. The repairIndex query returns the
// statements that repair such an index.
func (m *Migrator) buildIndex(ctx context.Context, index, create string) error {
	m.cfg.Logger.InfoContext(ctx, "building an index; writes continue", slog.String("index", index))
	return retry(ctx, "build the index", func() error {
		return m.withLongLockTimeout(ctx, func(db DB) error {
			if _, err := db.Exec(ctx, create); err != nil {
				return err
			}
			rows, err := db.Query(ctx, repairIndex, index)
			if err != nil {
				return err
			}
			repairs, err := pgx.CollectRows(rows, pgx.RowTo[string])
			if err != nil {
				return err
			}
			for _, sql := range repairs {
				m.cfg.Logger.InfoContext(ctx, "repairing an interrupted index build", slog.String("statement", sql))
				if _, err := db.Exec(ctx, sql); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// withLongLockTimeout runs the callback on a connection that waits up to WaitMax for a lock. Other
// migration steps use a short lock timeout, because writes queue behind them. A concurrent index
// build blocks no writes but waits for every older transaction, so a short timeout would only abort
// it needlessly.
func (m *Migrator) withLongLockTimeout(ctx context.Context, fn func(DB) error) error {
	pool, ok := m.cfg.DB.(interface {
		Acquire(context.Context) (*pgxpool.Conn, error)
	})
	if !ok {
		return fn(m.cfg.DB)
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), callMax)
		defer cancel()
		_ = conn.Conn().Close(closing) // do not reuse the connection, because later steps need the short timeout
		conn.Release()
	}()
	millis := strconv.FormatInt(min(max(m.cfg.WaitMax.Milliseconds(), 1), math.MaxInt32), 10)
	if _, err := conn.Exec(ctx, setLockTimeout, millis, int64(conn.Conn().PgConn().PID())); err != nil {
		return fmt.Errorf("set the lock timeout: %w", err)
	}
	return fn(conn)
}

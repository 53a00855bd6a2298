package lab

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

// commitDelayMax is PostgreSQL's upper limit for commit_delay.
const commitDelayMax = 100 * time.Millisecond

const queryTimeout = 10 * time.Second

// database is a PostgreSQL server that is started for one load test. Its commits are synchronous.
type database struct {
	server *pgtest.Server

	mu struct {
		sync.Mutex
		pid, starts int
	}
}

func startDatabase(ctx context.Context, dir string) (*database, error) {
	server, err := pgtest.New(ctx, pgtest.Config{
		Durable: true, Dir: dir,
		// With commit_siblings at 0, commit_delay applies even without concurrent transactions.
		Settings: map[string]string{"synchronous_commit": "on", "commit_siblings": "0"},
	})
	if err != nil {
		return nil, err
	}
	d := &database{server: server}
	if err := d.recordStart(ctx); err != nil {
		return nil, errors.Join(err, server.Close())
	}
	return d, nil
}

func (d *database) recordStart(ctx context.Context) error {
	pid := 0
	err := d.withConn(ctx, func(ctx context.Context, c *pgx.Conn) error {
		return c.QueryRow(ctx, `SELECT split_part(pg_read_file('postmaster.pid'), E'\n', 1)::INT8`).Scan(&pid)
	})
	if err != nil {
		return fmt.Errorf("find the database's process: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.pid = pid
	d.mu.starts++
	return nil
}

func (d *database) processInfo() (pid, starts int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.pid, d.mu.starts
}

// start starts the database again, and returns when it has recovered.
func (d *database) start(ctx context.Context) error {
	if err := d.server.Start(); err != nil {
		return err
	}
	return d.recordStart(ctx)
}

// setSyncDelay simulates a slow disk with commit_delay. PostgreSQL then sleeps before each WAL
// flush while holding the WAL write lock, so all other commits wait too.
func (d *database) setSyncDelay(ctx context.Context, delay time.Duration) error {
	err := d.withConn(ctx, func(ctx context.Context, c *pgx.Conn) error {
		// ALTER SYSTEM takes no bind parameters and cannot run in a transaction.
		if _, err := c.Exec(ctx, fmt.Sprintf(`ALTER SYSTEM SET commit_delay = %d`, delay.Microseconds())); err != nil {
			return err
		}
		_, err := c.Exec(ctx, `SELECT pg_reload_conf()`)
		return err
	})
	if err != nil {
		return fmt.Errorf("set the database's commit_delay: %w", err)
	}
	return nil
}

func (d *database) withConn(ctx context.Context, fn func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, d.server.URL())
	if err != nil {
		return err
	}
	return errors.Join(fn(ctx, conn), conn.Close(ctx))
}
